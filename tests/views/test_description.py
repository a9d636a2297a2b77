"""The design document: its claims against the failure model, sentences that once were false, and the move."""

import re
from dataclasses import replace
from math import inf

import pytest

from holdfast.design.failures import cost_of, double_failures, single_failures
from holdfast.design.site_findings import site_weaknesses
from holdfast.model.errors import Exit
from holdfast.model.spec import Finding
from holdfast.runner.runs import RESULT_FILES, record_run
from holdfast.runner.vault import FOLDER, LAB_KEY_FILE
from holdfast.views.description.markdown import render_description
from holdfast.views.description.overview import overview_svg
from holdfast.views.description.page import render_description_html
from holdfast.views.description.servers import servers_svg
from holdfast.views.topology import format_spread
from tests.support.cli import Desk
from tests.support.description import (
    FILES,
    document,
    row,
    rows,
    subject,
)

pytestmark = pytest.mark.slow


def claimed_s(words: str) -> float:
    return inf if "until" in words else max(map(float, re.findall(r"(\d+) s\b", words)), default=0.0)


def modelled(name: str, pattern: str) -> dict[str, float]:
    """By failure, how long visitors notice it according to the JSON of `check --failures`."""
    made = subject(name).main
    failures = (each for kind in (single_failures, double_failures) for each in kind(made))
    costs = (cost_of(made, each).as_json() for each in failures if re.fullmatch(pattern, each.name))
    return {
        cost["failure"]: max(
            (it["seconds"] or inf for it in cost["outages"].values() if it["impact"] != "nobody"), default=0
        )
        for cost in costs
    }


# Every design against the failure model


@pytest.mark.parametrize("name", FILES)
def test_the_first_pages_say_what_the_model_says_of_one_server(name: str) -> None:
    text, model = document(name), modelled(name, "[a-e]")
    assert ("take over automatically" in text) is (inf not in model.values())
    assert ("single point of failure" in text) is (inf in model.values())
    told = []
    for event, noticed, _, recovery in rows(text, "Any one server fails.*|Server .* fails"):
        hosts = re.findall(r"\b[a-e]\b", event) or list(model)
        assert claimed_s(noticed) == max(model[host] for host in hosts)
        assert {model[host] < inf for host in hosts} == {recovery == "Automatic"}
        told += hosts
    assert sorted(told) == sorted(model)


@pytest.mark.parametrize("name", FILES)
def test_the_first_pages_say_what_the_model_says_of_two_servers(name: str) -> None:
    model, told = modelled(name, "[a-e] and [a-e]"), 0
    for event, noticed, _, recovery in rows(document(name), ".*wo servers fail at once.*"):
        meant = [each for each in model.values() if (each < inf) is (recovery == "Automatic")]
        assert event.startswith("Any") if len(meant) == len(model) else f"{len(meant)} of the {len(model)}" in event
        assert claimed_s(noticed) == max(meant)
        told += len(meant)
    assert told == len(model)


@pytest.mark.parametrize("name", FILES)
def test_the_chapter_has_every_single_failure_with_its_time(name: str) -> None:
    chapter = document(name).partition(". Failures\n")[2].partition("\n## ")[0]
    told = {failure: claimed_s(cells[1]) for cells in rows(chapter, ".*") for failure in cells[0].split(", ")}
    model = modelled(name, "(?!.* and ).* on all hosts" if name == "one server" else "(?!.* and ).*")
    assert {(key.removesuffix(" on all hosts"), s) for key, s in model.items()} <= told.items()


@pytest.mark.parametrize("name", FILES)
def test_the_picture_has_few_boxes_and_shows_a_missing_backup(name: str) -> None:
    boxes = re.findall('class="(there|missing)"', overview_svg(subject(name)))
    assert 3 <= len(boxes) <= 8
    assert ("missing" in boxes) is ("s3:" not in FILES[name] and name != "no database")


@pytest.mark.parametrize(
    ("name", "lost"),
    [
        ("usual", "None"),
        ("galera", "None"),
        ("lossy", "Possibly the last commits"),
        ("local files", "Possibly files in no backup yet"),
        ("one database", "None, if the disks survive"),
    ],
)
def test_what_a_dead_server_loses(name: str, lost: str) -> None:
    assert row(document(name), "Any one server fails|Server c fails")[1] == lost


# Sentences that newcomers found to be false


def test_a_cluster_for_other_software_does_not_fit() -> None:
    for database in ("mysql", "oracle"):
        text = document("usual", f"database: {database}")
        assert "This design does not fit" in text
        assert "meets every goal" not in text


@pytest.mark.parametrize("name", ["usual", "galera", "local files", "no backups"])
def test_uploads_are_called_saved_only_if_the_backup_lists_them(name: str) -> None:
    made = subject(name).design
    lists = [
        str(part)
        for member in made.of("restic")
        for part in made.parts[member]
        if getattr(part, "path", "").endswith("files.json")
    ]
    assert ("are backed up every hour" in document(name)) is any("uploads" in each for each in lists)
    assert "copies uploaded files" not in document(name)


def test_uploads_without_a_folder_miss_the_goal_for_loss() -> None:
    assert row(document("usual", "uploads: 15 GB"), "Data lost when.*")[1:] == ["that server's uploads", "✗ MISSED"]


def test_only_a_backup_outside_brings_all_servers_back() -> None:
    assert rows(document("usual"), "All servers are lost") == []
    assert row(document("usual"), "A fire.*")[1] == "Everything"
    assert "holdfast replace a b c" in row(document("offsite"), "All servers are lost")[0]
    assert row(document("galera"), "A fire.*")[1] == "The database's last minute and the last hour of uploads"
    assert "the cluster file, the recovery key, and access to" in " ".join(document("galera").split())


@pytest.mark.parametrize(("name", "seconds"), [("lease", 26), ("galera", 8)])
def test_reads_fail_with_the_leader(name: str, seconds: int) -> None:
    text = document(name)
    assert f"Requests that use the database fail for up to {seconds} s" in row(text, "Any one server fails")[0]
    assert "Requests that use the database fail until" in row(text, "Any two servers.*")[0]


def test_a_minute_a_year_is_not_met_in_one_place() -> None:
    assert row(document("early", "downtime: 1 minute"), "Downtime in a year")[-1] == "✗ MISSED"


def test_early_failover_is_called_young() -> None:
    assert "relies on early failover, a young part" in document("usual")
    assert "relies on early failover" not in document("lease")


def test_the_sizes_are_for_the_servers_of_the_file() -> None:
    assert sum(map(int, re.findall(r"\*\*(\d+) [\w ]*servers? with", document("five", "servers: 30")))) == 5


def test_without_a_floating_address_the_others_do_not_simply_go_on() -> None:
    assert "some visitors cannot reach the service until" in document("no address")
    assert "automatically within 15 s" in document("balancer")
    assert "load balancer" in overview_svg(subject("balancer"))


def test_ten_years_of_logs_are_not_promised_without_room() -> None:
    assert "for 3650 days, or until they fill 10 GB" in document("long logs")
    assert "Logs will be deleted before 3650d" in document("long logs")
    assert "Logs will be deleted" not in document("usual")


def test_a_zone_is_not_a_server() -> None:
    text = document("zoned")
    assert row(text, "Any one server fails")[-1] == "Automatic"
    assert claimed_s(row(text, "All of zone dc1 fails")[0]) == inf
    assert "c and zone dc1" not in text


def test_servers_are_not_said_to_stand_apart_unless_the_file_does() -> None:
    assert [format_spread(subject(name).design) for name in ("usual", "zoned")] == ["3 hosts", "3 hosts in 2 zones"]
    assert "Are the servers independent?" in document("usual")


@pytest.mark.parametrize("business", ["records", "service"])
def test_only_a_shop_has_orders_and_no_word_is_doubled(business: str) -> None:
    assert not re.search(r"\borders\b|\b([a-z]+) \1\b", document("usual", f"business: {business}"))


def test_what_a_cluster_lacks_is_not_recommended() -> None:
    assert not re.search("holdfast (logs|restore|backup|site)", document("no backups"))


def test_a_database_elsewhere_is_not_vouched_for() -> None:
    text = document("no database", "{database: external, uploads: none}").partition("## 1.")[0]
    assert "no figure here includes its failures" in text


def test_an_arbitrator_is_no_copy() -> None:
    assert "2 live copies" in overview_svg(subject("arbitrator"))
    assert servers_svg(subject("arbitrator").design).count(">database<") == 2


def test_a_standby_site_needs_a_person_and_may_lose_data() -> None:
    _, lost, recovery = row(document("sites"), "The main site is cut off.*")
    assert ("last seconds" in lost, "Somebody decides" in recovery) == (True, True)


def test_what_others_must_do_in_a_failover_is_named() -> None:
    assert "somebody must change DNS by hand" in document("sites")
    text = document("provider", "hosting: rented")
    assert "provider moves the address within 15 s" in text
    assert "How do visitors get in?" not in text


def test_the_weaknesses_of_two_sites_are_in_the_document() -> None:
    text = document("sites with files", "staff: an agency")
    assert all(each.what[1:] in text for each in site_weaknesses(subject("sites with files").design.spec))
    assert re.search("uploads.*sessions.*1 hour", " ".join(row(text, "The main site is cut off.*")))
    assert "limited by the standby server" in text
    assert "More servers help" not in text


def test_an_engine_names_its_own_limits_at_two_sites() -> None:
    assert ["whole dump" in document(name) for name in ("galera sites", "galera", "sites")] == [True, False, False]


def test_every_server_that_reaches_the_database_is_named_as_a_way_in() -> None:
    assert "root on server a, b, c, d or e can" in document("tiers")
    assert "root on server a, b, c or z can" in document("sites")


def test_the_address_of_a_lab_does_not_meet_a_goal_for_a_provider() -> None:
    text = document("lab", "{hosting: rented, outage: 10 s}")
    assert "within 3 s. At your provider, allow 15 s" in text
    assert row(text, "Outage when.*")[1:] == ["up to 15 s", "✗ MISSED"]


def test_the_first_pages_say_what_was_guessed() -> None:
    text = document("usual", "{software: Rails with Hotwire, notes: needs SAML}").partition("## 1.")[0]
    questions = text.partition("## Open questions")[2]
    assert "provisional" in text
    assert all(each in questions for each in ("with hotwire", "needs SAML", "database: PostgreSQL", "logs: 30 days"))


def test_a_site_without_data_hears_nothing_of_losing_it() -> None:
    text = document("no database", "{database: none, uploads: none, traffic: 20 visits a day}")
    assert not re.search("latest changes|Replicas|for databases|writes to|How large is the| 0%", text)


# The move


def test_the_move_names_the_tools_of_its_database_and_what_shortens_it() -> None:
    text = document("galera", "{software: wordpress, data: 1 GB, uploads: 15 GB}")
    assert "`mysqldump " in text
    assert "for about 95 minutes (a rough estimate" in text
    assert "shrinks to about 20 minutes" in text
    assert "more than a night" in document("usual", "data: 600 GB")
    assert "shrinks" not in document("galera", "{data: 600 GB, uploads: 5 GB}")
    assert "nothing to import" in document("no database")


def test_only_a_full_rehearsal_on_real_servers_replaces_the_estimate(desk: Desk) -> None:
    def plan_after(size_bytes: int, took_s: float) -> str:
        with record_run(desk.folder / "cluster.yaml", "import", "0" * 64) as run:
            run.write(
                RESULT_FILES["import"], {"application": "app", "dump": {"size_bytes": size_bytes, "took_s": took_s}}
            )
        return desk.holdfast("import", "--plan")[1]

    desk.down |= set("abc")
    (desk.folder / "answers.yaml").write_text("data: 10 GB")
    assert "65 minutes (a rough estimate" in plan_after(1000, 1)
    assert "30 minutes (based on the rehearsal)" in plan_after(2 * 10**9, 600)
    key = desk.folder / FOLDER / LAB_KEY_FILE
    key.parent.mkdir()
    key.touch()
    assert "30 minutes" in plan_after(2 * 10**9, 6000)


@pytest.mark.parametrize(("name", "software"), [("galera", "Moodle"), ("offsite", "Django")])
def test_uploads_in_object_storage_are_neither_backed_up_nor_imported(name: str, software: str) -> None:
    text = document(name, f"{{software: {software}, uploads: 1.5 TB, storage: S3}}")
    claims = "Uploaded files|(?:Back up the|Importing the|database and the|except|hour of|GB for) uploads"
    assert re.findall(claims, text) == []
    assert text.count("Allow 3.5 days") == 2
    assert "no backup" in row(text, "Uploads in object storage .*")[-1]
    assert "bucket" in row(text, "Somebody deleted uploads")[0]


# Files


def test_words_of_the_cluster_file_stay_words() -> None:
    hostile = replace(subject("usual"), findings=(Finding("<script>alert(1)</script> [a](javascript:b)", "x", "y"),))
    made = render_description_html("shop", render_description(hostile, "2026-12-25"))
    assert "<script" not in made
    assert "javascript:b" in made
    assert 'href="javascript' not in made


def test_a_page_fetches_nothing_and_has_the_picture_in_it(desk: Desk) -> None:
    assert desk.holdfast("describe", "our plan.html")[0] == Exit.OK
    made = (desk.folder / "our plan.html").read_text()
    assert made.count("<svg") == 2
    assert not re.findall(r'(?:src|href)="(?!data:|#)', made)


def test_a_text_has_its_picture_beside_it_and_finds_the_answers(desk: Desk) -> None:
    assert desk.holdfast("describe", "plan.md")[0] == Exit.OK
    for picture in ("plan.svg", "plan-servers.svg"):
        assert f"]({picture})" in (desk.folder / "plan.md").read_text()
        assert (desk.folder / picture).exists()
    (desk.folder / "answers.yaml").write_text("budget: 999 EUR")
    assert "up to 999 EUR" in desk.holdfast("describe")[1]
    assert desk.holdfast("describe", "plan.pdf")[0] == Exit.USAGE
