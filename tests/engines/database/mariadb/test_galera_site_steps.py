"""What a MariaDB member does at two sites, also when a step fails: with a scripted server."""

import time
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.site_state import Message, Report, SiteView, Term
from holdfast.engines.database.mariadb.service import facts, replication, site
from holdfast.engines.database.mariadb.service.session import SqlError
from holdfast.engines.database.mariadb.service.standby import Heartbeat, Lineage
from holdfast.host import records, sites
from holdfast.host.errors import HostError
from tests.support.galera import Scripted, member_a

BEAT = Heartbeat(7, "north", 1, origin="shop")
FAR_WRITER = Report(2, True, False, False, [9], 0.0, {"history": "h", "origin": "shop", "token": "", "opened": 0})


@pytest.fixture
def own(tmp_path: Path) -> facts.GaleraFacts:
    return member_a(tmp_path)


def in_north(
    own: facts.GaleraFacts, beat: Heartbeat = BEAT, *, writable: bool = True
) -> tuple[site.SiteMember, Scripted]:
    session = Scripted(
        {
            "@@read_only": [str(int(not writable))],
            "JSON_ARRAY(": ['["a", "one", ["a", "b"]]'],
            f"FROM {site.HEARTBEAT_TABLE}": [records.to_json(beat)],
        }
    )
    return site.SiteMember(
        own, session, "database", "north", list(own.members), {"z": "10.6.0.1"}, 101, "secret"
    ), session


def knows(monkeypatch: pytest.MonkeyPatch, term: Term, *, in_charge: bool = False, fenced: str = "") -> None:
    report = Report(term.number, False, True, False, [7], 0.0, {})
    hosts = {name: Message(term, False, {"database": report}) for name in fenced}
    monkeypatch.setattr(sites, "read_view", lambda: SiteView(time.time(), term, in_charge, hosts))


def test_a_member_that_lost_its_term_is_fenced_first_even_without_a_quorum(
    own: facts.GaleraFacts, monkeypatch: pytest.MonkeyPatch
) -> None:
    knows(monkeypatch, Term(2, "south"))
    monkeypatch.setattr(site, "ROUTER_NOTICE_S", 0)
    member, session = in_north(own)
    session.script["JSON_ARRAY("] = SqlError(1047, "WSREP has not yet prepared node for application use")
    with pytest.raises(SqlError):
        site.reconcile(member)
    assert session.ran("SET")[0] == "SET GLOBAL read_only = 1"
    assert session.statements[-1] == "SET wsrep_sync_wait = 0"


def test_a_demoted_member_ends_its_sessions_once_no_router_sends_new_ones(
    own: facts.GaleraFacts, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The drill `site-switch` has read stale rows in a session that stayed."""
    knows(monkeypatch, Term(2, "south"))
    member, session = in_north(own)
    session.script["PROCESSLIST"] = ["7 0", "8 1"]
    monkeypatch.setattr(time, "sleep", lambda pause_s: session.statements.append(f"pause {pause_s}"))
    site.reconcile(member)
    steps = session.ran("SET GLOBAL", "pause", "KILL")
    assert steps[:4] == ["SET GLOBAL read_only = 1", "pause 2.5", "KILL 7", "KILL 8"]


@pytest.mark.parametrize(("fenced", "closes"), [("a", False), ("ab", True)])
def test_the_final_heartbeat_waits_until_every_member_is_fenced(
    own: facts.GaleraFacts, monkeypatch: pytest.MonkeyPatch, fenced: str, closes: bool
) -> None:
    knows(monkeypatch, Term(2, "south"), fenced=fenced)
    member, session = in_north(own, writable=False)
    assert site.reconcile(member).fenced
    assert not session.ran("KILL")
    assert ['"final": true' in each for each in session.ran("UPDATE")] == [True] * closes


@pytest.mark.parametrize(
    ("beat", "in_charge", "writes"),
    [(BEAT, True, True), (BEAT, False, False), (replace(BEAT, site="south"), True, False)],
    ids=["in charge", "gate is shut", "the other site has not finished"],
)
def test_a_member_becomes_writable_only_with_an_open_gate_and_its_own_heartbeat(
    own: facts.GaleraFacts, monkeypatch: pytest.MonkeyPatch, beat: Heartbeat, in_charge: bool, writes: bool
) -> None:
    knows(monkeypatch, Term(1, "north"), in_charge=in_charge)
    member, session = in_north(own, beat, writable=False)
    assert site.reconcile(member).accepts_writes == writes
    assert session.ran("SET GLOBAL") == ["SET GLOBAL read_only = 0"] * writes


@pytest.mark.parametrize(
    ("beat", "steps"),
    [
        pytest.param(replace(BEAT, site="south", term=2), ["skip 1", "UPDATE"], id="it has followed"),
        pytest.param(BEAT, ["skip 2", "UPDATE"], id="it was off"),
        pytest.param(replace(BEAT, site="south", term=3, is_final=True), ["UPDATE"], id="all has arrived"),
        pytest.param(replace(BEAT, term=3), ["UPDATE"], id="it is writing already"),
    ],
)
def test_ids_are_skipped_before_the_heartbeat_that_follows_a_lost_site(
    own: facts.GaleraFacts, monkeypatch: pytest.MonkeyPatch, beat: Heartbeat, steps: list[str]
) -> None:
    knows(monkeypatch, Term(3, "north", lost=True), in_charge=True)
    member, session = in_north(own, beat, writable=False)
    monkeypatch.setattr(site, "read_last_logged_number", lambda *_: 0)
    monkeypatch.setattr(site, "advance_all", lambda _session, _marks, count: session.query(f"skip {count}"))
    site.reconcile(member)
    assert [statement[:6] for statement in session.ran("skip", "UPDATE")] == steps


@pytest.fixture
def dumps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """What was done with dumps, in order."""
    done: list[str] = []

    def fetch(_source: object, file: Path) -> replication.FetchedDump:
        file.touch()
        done.append("fetch")
        return replication.FetchedDump(file, (), 9)

    monkeypatch.setattr(site, "COPIES", tmp_path)
    monkeypatch.setattr(site, "read_last_logged_number", lambda *_: 0)
    monkeypatch.setattr(replication, "fetch", fetch)
    monkeypatch.setattr(replication, "dump", lambda _: None)
    monkeypatch.setattr(site, "move_to_quarantine", lambda _, folder: done.append(f"keep {folder.name}"))
    monkeypatch.setattr(replication, "load", lambda _: done.append("load"))
    return done


@pytest.mark.parametrize(("leader", "last"), [("south", ["load"]), ("north", [])])
def test_diverged_data_are_kept_before_they_are_replaced_and_stay_if_their_site_took_over_meanwhile(
    own: facts.GaleraFacts, monkeypatch: pytest.MonkeyPatch, dumps: list[str], leader: str, last: list[str]
) -> None:
    knows(monkeypatch, Term(3, leader))
    site.copy_other_site(in_north(own)[0], "z", FAR_WRITER)
    assert dumps == ["fetch", "keep diverged", *last]


def test_data_are_never_replaced_by_those_of_another_database(own: facts.GaleraFacts, dumps: list[str]) -> None:
    with pytest.raises(HostError, match="created separately"):
        site.copy_other_site(in_north(own, replace(BEAT, origin="blog"))[0], "z", FAR_WRITER)
    assert not dumps


@pytest.mark.usefixtures("dumps")
def test_half_a_load_stays_marked_as_incomplete(own: facts.GaleraFacts, monkeypatch: pytest.MonkeyPatch) -> None:
    knows(monkeypatch, Term(2, "south"))
    monkeypatch.setattr(replication, "load", lambda _: Scripted({"": HostError("disk full")}).query(""))
    member, session = in_north(own)
    with pytest.raises(HostError, match="disk full"):
        site.copy_other_site(member, "z", FAR_WRITER)
    assert records.to_json(Lineage(is_copying=True)) in session.ran("REPLACE")[-1]


@pytest.mark.parametrize(("exit_code", "left"), [(0, ["dump.gz"]), (2, [])])
def test_a_dump_exists_only_if_it_is_complete(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, exit_code: int, left: list[str]
) -> None:
    (fake := tmp_path / "mariadb-dump").write_text(f"#!/bin/sh\necho rows; exit {exit_code}\n")
    fake.chmod(0o755)
    monkeypatch.setattr(replication, "_environment", lambda _: {"PATH": f"{tmp_path}:/usr/bin:/bin"})
    with pytest.raises(HostError, match="mariadb-dump: exit code 2") if exit_code else nullcontext():
        replication.dump(tmp_path / "copies/dump.gz")
    assert [each.name for each in (tmp_path / "copies").iterdir()] == left
