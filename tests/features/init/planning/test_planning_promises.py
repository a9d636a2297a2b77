"""A plan says what it rests on, and its advice holds when it is followed."""

from pathlib import Path

import pytest

from holdfast.config.options.storage import repositories
from holdfast.features.init.planning.first_file import first_file, lab_servers, spec_of
from holdfast.features.init.planning.prices import read_prices
from holdfast.features.init.planning.propose import propose
from holdfast.features.init.planning.reading import interpret_answers
from holdfast.features.init.planning.size import MAX_DISK_USAGE, size_servers
from tests.support.cli import Desk, Keyboard

PRICES = read_prices()


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    return Desk(tmp_path, monkeypatch, capsys)


@pytest.mark.slow
def test_what_comes_on_top_of_the_price_stands_beside_it(desk: Desk) -> None:
    printed = desk.holdfast("init", "-ahosting=Hetzner", "-aexisting=2", "-aextras=websockets")[1]
    assert "That excludes the servers that you have (2)" in printed
    assert "services that Holdfast does not run" not in printed


@pytest.mark.parametrize("database", ["Postgres", "none"])
@pytest.mark.parametrize("count", [1, 3, 4, 5, 7])
def test_the_suggested_bucket_moves_no_repository(count: int, database: str) -> None:
    text = first_file("plan", lab_servers(count, 0), interpret_answers({"database": database, "uploads": "5 GB"}))
    spec = spec_of(text)
    hosts = ", ".join(each.host for each in repositories(spec, spec.layers["backup"]))
    assert f"# backup: {{to: [{{hosts: [{hosts}]}}, {{s3" in text


@pytest.mark.slow
def test_giving_the_assumed_processor_time_changes_nothing() -> None:
    assumed = interpret_answers({"traffic": "80 requests a second"})
    given = interpret_answers({**assumed.texts, "page_ms": f"{assumed.page_ms:g}"})
    assert propose(given, PRICES, "plan", None)[0].cluster == propose(assumed, PRICES, "plan", None)[0].cluster


@pytest.mark.slow
def test_the_summary_says_that_failover_depends_on_dns(desk: Desk) -> None:
    desk.holdfast("init", "-ahosting=VPS", "-aservers=3", "198.51.100.1", "198.51.100.2", "203.0.113.3")
    desk.holdfast("show", "design", "design.md")
    assert "only if you set up a DNS service" in " ".join(Path("design.md").read_text().split())


@pytest.mark.slow
def test_four_smaller_servers_are_compared_before_a_budget_is_refused(desk: Desk) -> None:
    given = ("-asoftware=Laravel", "-ahosting=Hetzner", "-atraffic=70 requests a second at peak", "-abudget=250")
    assert " cluster of 4 meets your goals" in desk.holdfast("init", *given)[1]


@pytest.mark.slow
@pytest.mark.parametrize(("software", "is_kept"), [("django", True), ("rails", False)])
def test_a_database_is_forgotten_only_with_its_application(desk: Desk, software: str, is_kept: bool) -> None:
    desk.monkeypatch.setattr("sys.stdin", Keyboard(software + "\n" * 30))
    _, printed, said = desk.holdfast("init", "--ask", "-asoftware=Django", "-adatabase=MySQL (only if you migrate)")
    assert ("only if you migrate" in printed, "Not used any more: MySQL" in said) == (is_kept, not is_kept)


@pytest.mark.slow
def test_a_refusal_names_what_drives_the_price(desk: Desk) -> None:
    given = ("-abusiness=service", "-atraffic=2000 visits a day", "-alogs=7 years", "-ahosting=DigitalOcean")
    printed = desk.holdfast("init", *given, "-abudget=100")[1]
    assert [it for it in ("requests a second", "logs=90days", "hosting=rented") if it not in printed] == []


@pytest.mark.slow
@pytest.mark.parametrize(("software", "size"), [("Java, static", 400), ("Java, Node", 400), ("4 WordPress", 100)])
def test_staging_has_room_for_the_largest_application(software: str, size: int) -> None:
    given = {"software": software, "data": "400 GB", "data_growth": "none", "uploads": "none"}
    plain, staged = (
        size_servers(interpret_answers(given | {"extras": extras}), PRICES, [frozenset({"app"})], 0)[0].need.disk_gb
        for extras in ("none", "staging")
    )
    assert staged - plain == pytest.approx(size / MAX_DISK_USAGE, abs=20)
