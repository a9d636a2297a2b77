"""The design document: its claims against the failure model, sentences that once were false, and the move."""

import re
from dataclasses import replace
from math import inf

import pytest

from holdfast.common.errors import Exit
from holdfast.common.finding import Finding
from holdfast.features.app_import.estimate import estimate_move
from holdfast.features.app_import.plan_output import move_plan
from holdfast.features.app_import.uploads import Size
from holdfast.features.check.failures import cost_of, double_failures, single_failures
from holdfast.features.design_document.output import render_description_html
from holdfast.features.show.topology.text import format_spread
from holdfast.features.sites.findings import site_weaknesses
from holdfast.state.history import RESULT_FILES, record_run
from holdfast.state.vault import FOLDER, LAB_KEY_FILE
from tests.support.cli import Desk
from tests.support.description import FILES, document, row, rows, subject

pytestmark = pytest.mark.slow


def claimed_s(words: str) -> float:
    return inf if "until" in words else max(map(float, re.findall(r"(\d+) s\b", words)), default=0.0)


def modelled(name: str, pattern: str) -> dict[str, float]:
    """By failure, how long visitors notice it according to the JSON of `check --failures`."""
    made = subject(name).main_design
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
def test_the_document_says_what_the_model_says_of_one_server(name: str) -> None:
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
def test_the_document_says_what_the_model_says_of_two_servers(name: str) -> None:
    model, told = modelled(name, "[a-e] and [a-e]"), 0
    for event, noticed, _, recovery in rows(document(name), ".*wo servers fail at once.*"):
        meant = [each for each in model.values() if (each < inf) is (recovery == "Automatic")]
        assert event.startswith("Any") if len(meant) == len(model) else f"{len(meant)} of the {len(model)}" in event
        assert claimed_s(noticed) == max(meant)
        told += len(meant)
    assert told == len(model)


@pytest.mark.parametrize(
    ("name", "lost"),
    [
        ("usual", "None"),
        ("galera", "None"),
        ("lossy", "Possibly the last commits"),
        ("local files", "Possibly files not yet backed up"),
        ("one database", "None, if the disks survive"),
    ],
)
def test_what_a_dead_server_loses(name: str, lost: str) -> None:
    assert row(document(name), "Any one server fails|Server c fails")[1] == lost


# Sentences that newcomers found to be false


def test_a_cluster_for_other_software_does_not_fit() -> None:
    for database in ("mysql", "oracle"):
        text = document("usual", f"database: {database}")
        assert "No plan fits" in text
        assert "meets your goals" not in text


def test_uploads_without_a_folder_do_not_fit() -> None:
    assert "each upload would be on one server only" in document("usual", "uploads: 15 GB")


def test_only_a_backup_outside_brings_all_servers_back() -> None:
    assert row(document("usual"), "A fire.*")[1] == "Everything in the cluster"
    assert "restores the off-site backup" in row(document("offsite"), "A fire.*")[2]


@pytest.mark.parametrize(("name", "seconds"), [("lease", 26), ("galera", 8)])
def test_reads_fail_with_the_leader(name: str, seconds: int) -> None:
    text = document(name)
    assert f"Requests that use the database fail for up to {seconds} s" in row(text, "Any one server fails")[0]
    assert "Requests that use the database fail until" in row(text, "Any two servers.*")[0]


def test_a_minute_a_year_is_not_met_in_one_place() -> None:
    assert "downtime" in row(document("early", "downtime: 1 minute"), "cluster of 3")[-1]


def test_the_sizes_are_for_the_servers_of_the_file() -> None:
    assert "Servers: 5 servers with" in document("five", "servers: 30")


def test_without_a_floating_address_the_others_do_not_simply_go_on() -> None:
    assert "Some visitors cannot reach the service until" in document("no address")
    assert claimed_s(row(document("balancer"), "Any one server fails")[0]) == 15


def test_ten_years_of_logs_are_not_promised_without_room() -> None:
    assert "Logs will be deleted before 3650d" in document("long logs")
    assert "Logs will be deleted" not in document("usual")


def test_a_zone_is_not_a_server() -> None:
    text = document("zoned")
    assert row(text, "Any one server fails")[-1] == "Automatic"
    assert claimed_s(row(text, "All of zone dc1 fails")[0]) == inf
    assert "c and zone dc1" not in text


def test_servers_are_not_said_to_stand_apart_unless_the_file_does() -> None:
    assert [format_spread(subject(name).design) for name in ("usual", "zoned")] == ["3 hosts", "3 hosts in 2 zones"]


def test_a_standby_site_needs_a_person_and_may_lose_data() -> None:
    _, lost, recovery = row(document("sites"), "The main site is cut off.*")
    assert ("latest changes" in lost, "Somebody decides" in recovery) == (True, True)


def test_the_weaknesses_of_two_sites_are_in_the_document() -> None:
    text = document("sites with files", "staff: an agency")
    assert all(each.message[1:] in text for each in site_weaknesses(subject("sites with files").design.spec))


def test_the_address_of_a_lab_does_not_meet_a_goal_for_a_provider() -> None:
    text = document("lab", "{hosting: rented, outage: 10 s}")
    assert "Expected outage: up to 15 s" in text
    assert "outage" in row(text, "cluster of 3")[-1]


def test_the_document_says_what_was_assumed_and_what_was_not_used() -> None:
    text = document("usual", "{software: Rails with Hotwire, notes: needs SAML}")
    assumed, _, unused = text.partition("Assumed:")[2].partition("Not used:")
    assert ("database: PostgreSQL" in assumed, "logs: 30 days" in assumed) == (True, True)
    assert ("with hotwire" in unused, "needs SAML" in unused) == (True, True)


def test_a_site_without_data_hears_nothing_of_losing_it() -> None:
    text = document("no database", "{database: none, uploads: none, traffic: 20 visits a day}")
    assert not re.search("latest changes|deletes data|fire", text)


# The move


def plan_of_move(name: str, answers: str = "") -> str:
    """The text of `import --plan`, on one line."""
    described = subject(name, answers)
    given = described.proposal.answers if described.proposal else None
    return " ".join(move_plan(described.main_design, "app", estimate_move("app", (), given), given))


def test_the_document_has_the_outage_of_the_move() -> None:
    assert "of about 29 minutes" in document("galera", "{software: wordpress, data: 1 GB, origin: web space}")


def test_the_move_names_the_tools_of_its_database_and_what_shortens_it() -> None:
    text = plan_of_move("galera", "{software: wordpress, data: 1 GB, uploads: 15 GB}")
    assert "`mysqldump " in text
    assert "for about 104 minutes (a rough estimate" in text
    assert "shrinks to about 29 minutes" in text
    assert "more than a night" in plan_of_move("usual", "data: 600 GB")
    assert "shrinks" not in plan_of_move("galera", "{data: 600 GB, uploads: 5 GB}")
    assert "nothing to import" in plan_of_move("no database")


def test_many_small_files_take_longer_than_their_size_suggests() -> None:
    move = estimate_move("app", (), None, uploads=Size(file_count=1_000_000, size_bytes=10**9))
    assert move.files.import_s > 10 * estimate_move("app", (), None, uploads=Size(1, 10**9)).files.import_s


def test_only_a_full_rehearsal_on_real_servers_replaces_the_estimate(desk: Desk) -> None:
    def plan_after(size_bytes: int, took_s: float) -> str:
        with record_run(desk.folder / "cluster.yaml", "import", "0" * 64) as run:
            run.write(
                RESULT_FILES["import"], {"application": "app", "dump": {"size_bytes": size_bytes, "took_s": took_s}}
            )
        return desk.holdfast("app", "import", "--plan")[1]

    desk.down |= set("abc")
    (desk.folder / "answers.yaml").write_text("data: 10 GB")
    assert "81 minutes (a rough estimate" in plan_after(1000, 1)
    assert "30 minutes (based on the rehearsal)" in plan_after(2 * 10**9, 600)
    key = desk.folder / FOLDER / LAB_KEY_FILE
    key.parent.mkdir()
    key.touch()
    assert "30 minutes" in plan_after(2 * 10**9, 6000)


@pytest.mark.parametrize(("name", "software"), [("galera", "Moodle"), ("offsite", "Django")])
def test_uploads_in_object_storage_are_neither_backed_up_nor_imported(name: str, software: str) -> None:
    answers = f"{{software: {software}, uploads: 1.5 TB, storage: S3}}"
    assert "back them up yourself" in document(name, answers)
    assert "Allow 3.5 days" in plan_of_move(name, answers)
    assert "Importing the uploads" not in plan_of_move(name, answers)


# Files


def test_words_of_the_cluster_file_stay_words() -> None:
    hostile = replace(subject("usual"), findings=(Finding("<script>alert(1)</script> [a](javascript:b)", "x", "y"),))
    made = render_description_html(hostile, "2026-12-25")
    assert "<script" not in made
    assert "javascript:b" in made
    assert 'href="javascript' not in made


def test_a_page_fetches_nothing_and_has_the_picture_in_it(desk: Desk) -> None:
    assert desk.holdfast("show", "design", "our plan.html")[0] == Exit.OK
    made = (desk.folder / "our plan.html").read_text()
    assert made.count("<svg") == 1
    assert not re.findall(r'(?:src|href)="(?!data:|#)', made)


def test_a_text_has_its_picture_beside_it_and_finds_the_answers(desk: Desk) -> None:
    assert desk.holdfast("show", "design", "plan.md")[0] == Exit.OK
    assert "](plan.svg)" in (desk.folder / "plan.md").read_text()
    assert (desk.folder / "plan.svg").exists()
    (desk.folder / "answers.yaml").write_text("budget: 999 EUR")
    assert "budget: 999 EUR" in " ".join(desk.holdfast("show", "design")[1].split())
    assert desk.holdfast("show", "design", "plan.pdf")[0] == Exit.USAGE
