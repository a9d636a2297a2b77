"""The sitekeeper on one host: its gate, its files, what programs read of them, and what it does when they fail."""

import os
import time
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.site_state import FRESH_S, WRITING_FACT, Message, Report, SiteView, Term
from holdfast.features.sites.engine.readings import read_site
from holdfast.features.sites.engine.service import __main__ as keeper
from holdfast.host import records, sites
from holdfast.host.errors import HostError

NEAR, FAR = dict.fromkeys("abc", ""), dict.fromkeys("xyz", "")
SETTINGS = keeper.SitekeeperSettings("a", "north", ["north", "south"], NEAR, FAR, ["database"], 8470, "")
NORTH, SOUTH, ALONE = Term(1, "north"), Term(2, "south"), Term(3, "north", lost=True)
REPORT = Report(1, True, False, False, [1, 2], 0.0, {"system": "7"})


@pytest.fixture(autouse=True)
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("OPERATOR_TERM_FILE", "SAVED_TERM_FILE", "IN_CHARGE", "STANDBY"):
        monkeypatch.setattr(keeper, name, tmp_path / name)
    monkeypatch.setattr(sites, "VIEW_FILE", str(tmp_path / "view.json"))
    monkeypatch.setattr(sites, "REPORTS_FOLDER", str(tmp_path))


def knowing(term: Term, hosts: str) -> dict[str, Message]:
    return dict.fromkeys(hosts, Message(term, False, {}))


def gate() -> str:
    return "".join(path.name for path in (keeper.IN_CHARGE, keeper.STANDBY) if path.exists())


@pytest.mark.parametrize(("heard", "flag"), [("", ""), ("bc", ""), ("xyz", ""), ("bx", ""), ("bxy", "IN_CHARGE")])
def test_after_a_boot_the_gate_opens_with_a_majority_of_both_sites(heard: str, flag: str) -> None:
    assert keeper.reconcile(SETTINGS, NORTH, knowing(NORTH, heard)).in_charge == bool(flag)
    assert gate() == flag


def test_an_open_gate_outlasts_silence_and_closes_at_one_word_of_a_newer_term() -> None:
    keeper.reconcile(SETTINGS, NORTH, knowing(NORTH, "bxy"))
    assert keeper.reconcile(SETTINGS, NORTH, {}).in_charge
    assert keeper.reconcile(SETTINGS, NORTH, knowing(SOUTH, "z")) == Message(SOUTH, False, {})
    assert (gate(), keeper.read_term(keeper.SAVED_TERM_FILE)) == ("STANDBY", SOUTH)


def test_a_disk_that_takes_no_term_does_not_keep_the_gate_open() -> None:
    keeper.reconcile(SETTINGS, NORTH, knowing(NORTH, "bxy"))
    keeper.SAVED_TERM_FILE.unlink()
    keeper.SAVED_TERM_FILE.mkdir()
    with pytest.raises(IsADirectoryError):
        keeper.reconcile(SETTINGS, NORTH, knowing(SOUTH, "z"))
    assert gate() == "STANDBY"


def test_only_an_order_since_the_boot_opens_the_gate_without_the_other_site() -> None:
    assert not keeper.reconcile(SETTINGS, ALONE, knowing(ALONE, "bc")).in_charge
    records.write(keeper.OPERATOR_TERM_FILE, ALONE)
    assert not keeper.reconcile(SETTINGS, SOUTH, {}).in_charge
    assert keeper.reconcile(SETTINGS, SOUTH, knowing(ALONE, "b")).in_charge
    assert keeper.IN_CHARGE.read_text() == "3\n"


def test_a_term_of_an_unknown_site_is_ignored() -> None:
    assert keeper.reconcile(SETTINGS, NORTH, knowing(Term(9, "west"), "xyz")).term == NORTH


def test_a_damaged_term_is_not_taken_for_the_first() -> None:
    keeper.SAVED_TERM_FILE.write_text('{"number": 2')
    with pytest.raises(records.MalformedError):
        keeper.read_term(keeper.SAVED_TERM_FILE)


def test_a_report_is_passed_on_until_it_expires_or_is_withdrawn(tmp_path: Path) -> None:
    path = tmp_path / "database" / "report.json"
    sites.publish_report("database", REPORT)
    assert keeper.reconcile(SETTINGS, NORTH, {}).reports == {"database": REPORT}
    os.utime(path, (0, time.time() - FRESH_S))
    assert sites.read_fresh_report("database") is None
    path.write_text("{}")
    assert sites.read_fresh_report("database") is None
    sites.publish_report("database", None)
    assert not path.exists()


def test_programs_refuse_a_view_that_is_missing_damaged_or_old(tmp_path: Path) -> None:
    path, view = (
        tmp_path / "view.json",
        SiteView(time.time(), NORTH, True, {"a": Message(NORTH, True, {"db": REPORT})}),
    )
    for text in (None, "{", records.to_json(SiteView(time.time() - FRESH_S - 1, NORTH, True, {}))):
        if text:
            path.write_text(text)
        with pytest.raises(HostError, match="does not report which site is in charge"):
            sites.read_view()
    records.write(path, view)
    assert sites.read_view() == view


@pytest.mark.parametrize(("lost", "writing"), [(True, "database"), (False, "database, files")])
def test_the_open_folder_of_a_lost_site_is_no_second_writer(lost: bool, writing: str) -> None:
    term, near = Term(2, "south", lost), {"database": "a", "files": "a"}
    view = SiteView(1.0, term, False, {"a": Message(term, False, dict.fromkeys(near, REPORT))})
    answer = {"now": 1, "view": records.dump(view)}
    assert read_site(answer, "north", near, {}, ["files"]).facts[WRITING_FACT] == writing
