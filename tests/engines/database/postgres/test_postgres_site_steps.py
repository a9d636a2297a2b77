"""What a PostgreSQL member does for a term: when it fences its site, follows the other one, or takes over."""

import json
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from holdfast.core.contract.hooks import site_state
from holdfast.core.contract.hooks.site_state import Message, Report, SiteView, Term
from holdfast.engines.database.postgres.service import margins, remote_archive, site
from holdfast.host import sites
from holdfast.host.dcs import DcsError
from holdfast.host.errors import HostError
from tests.support.databases import Keys, facts

HISTORY = {"system": "7", "authors": {"1": "a"}, "forks": {}, "oldest": 100}
REPLICA = Report(
    2, accepts_writes=False, fenced=False, is_following=True, position=[1, 500], complete_until=0.0, details=HISTORY
)
WRITER, FENCED = replace(REPLICA, accepts_writes=True), replace(REPLICA, fenced=True)
OURS, THEIRS = Term(2, "north"), Term(2, "south")
WRITING, STANDBY = {"ttl": 20}, {"ttl": 20, "standby_cluster": site.FENCED_CONFIG}


class North:
    """Member a of the site north. The other site has z. ``deeds``: what was done to the server."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        own = facts(name="a", port=5432, data=str(folder / "data"))
        self.member = site.SiteMember(own, "database", "north", ["a"], {"z": "10.6.0.1"}, [], "", "")
        self.dcs = Keys({})
        self.deeds: list[str] = []
        monkeypatch.setattr(site, "Dcs", lambda _: self.dcs)
        monkeypatch.setattr(site, "stop_cleanly", lambda _: self.deeds.append("stop"))
        monkeypatch.setattr(site, "stop_for_rewind", lambda _: self.deeds.append("rewind"))
        monkeypatch.setattr(site, "quarantine_data", lambda *_: self.deeds.append("quarantine"))

    def has(self, config: dict[str, Any], leader: str = "b") -> None:
        self.dcs.keys = {"config": json.dumps(config), "leader": leader}

    def step(self, term: Term, own: Report | None, far: Report | None = None, waited_s: float = 0.0) -> bool:
        return site.reconcile_step(self.member, view(term, far), own, waited_s)

    @property
    def follows(self) -> str:
        """The address that this site follows, "nobody" behind the fence, "" if it may write."""
        found = json.loads(self.dcs.all()["config"]).get("standby_cluster")
        return found.get("host", "nobody") if found else ""


def view(term: Term, far: Report | None) -> SiteView:
    return SiteView(0.0, term, term.site == "north", {"z": Message(term, False, {"database": far})} if far else {})


@pytest.fixture
def north(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> North:
    return North(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("term", "own", "leader", "waited_s", "deeds", "follows"),
    [
        pytest.param(THEIRS, WRITER, "a", 0, ["stop"], "nobody", id="the leader stops cleanly first"),
        pytest.param(THEIRS, REPLICA, "b", 0, [], "", id="a replica lets it"),
        pytest.param(THEIRS, REPLICA, "b", 31, [], "nobody", id="but not forever"),
        pytest.param(THEIRS, None, "", 0, [], "nobody", id="without a leader at once"),
        pytest.param(replace(THEIRS, lost=True), WRITER, "a", 0, [], "nobody", id="a lost site at once"),
        pytest.param(OURS, WRITER, "a", 99, [], "", id="never the site in charge"),
    ],
)
def test_a_site_that_is_not_in_charge_is_fenced(
    north: North, term: Term, own: Report | None, leader: str, waited_s: float, deeds: list[str], follows: str
) -> None:
    north.has(WRITING, leader)
    assert not north.step(term, own, waited_s=waited_s), "only a later step may find it fenced"
    assert (north.deeds, north.follows) == (deeds, follows)


@pytest.mark.parametrize(("own", "fenced"), [(None, False), (WRITER, False), (REPLICA, True)])
def test_a_member_is_fenced_only_when_it_is_seen_not_to_write(north: North, own: Report | None, fenced: bool) -> None:
    north.has(STANDBY)
    assert north.step(THEIRS, own) is fenced


@pytest.mark.parametrize(
    ("term", "far", "follows"),
    [
        pytest.param(OURS, FENCED, "", id="all WAL is here"),
        pytest.param(OURS, replace(FENCED, position=[1, 900]), "10.6.0.1", id="the rest is fetched first"),
        pytest.param(OURS, REPLICA, "nobody", id="not fenced yet"),
        pytest.param(OURS, replace(FENCED, term=1), "nobody", id="fenced in an earlier term"),
        pytest.param(OURS, None, "nobody", id="silent"),
        pytest.param(replace(OURS, lost=True), None, "", id="given up"),
        pytest.param(replace(OURS, lost=True), WRITER, "nobody", id="given up, but heard to write"),
    ],
)
def test_a_site_takes_over_only_when_nothing_can_be_lost(
    north: North, term: Term, far: Report | None, follows: str
) -> None:
    north.has(STANDBY)
    for _ in range(2):
        north.step(term, REPLICA, far)
    assert north.follows == follows


@pytest.mark.parametrize(
    ("config", "own", "is_lost", "margin_counts"),
    [
        pytest.param({"standby_cluster": {"host": "10.6.0.1"}}, REPLICA, True, [1], id="it has followed"),
        pytest.param(STANDBY, REPLICA, True, [2], id="it was fenced"),
        pytest.param(WRITING, None, True, [2], id="it was off"),
        pytest.param(WRITING, WRITER, True, [], id="it is writing already"),
        pytest.param(STANDBY, REPLICA, False, [], id="a planned switch"),
    ],
)
def test_sequences_are_advanced_once_after_a_lost_site(
    north: North,
    monkeypatch: pytest.MonkeyPatch,
    config: dict[str, Any],
    own: Report | None,
    is_lost: bool,
    margin_counts: list[int],
) -> None:
    advanced, term = [], replace(OURS, lost=is_lost)
    monkeypatch.setattr(margins, "advance_all", lambda _sql, _marks, count: advanced.append(count))
    north.has(config, "a")
    for _ in range(2):
        north.step(term, own, FENCED)
    assert (north.follows, "margins_due" in north.dcs.all()["config"]) == ("", bool(margin_counts))
    north.step(term, WRITER)
    north.step(term, REPLICA)
    assert (advanced, "margins_due" in north.dcs.all()["config"]) == (margin_counts, False)


@pytest.mark.parametrize(
    ("theirs", "timeline", "deeds", "follows"),
    [
        pytest.param({}, 1, [], "10.6.0.1", id="as it is"),
        pytest.param({"forks": {"2": ["1", "0/100"]}}, 2, ["rewind"], "10.6.0.1", id="after a rewind"),
        pytest.param({"authors": {"1": "z"}}, 1, ["quarantine"], "nobody", id="timelines collide"),
        pytest.param({"oldest": 900}, 1, ["quarantine"], "nobody", id="WAL is gone"),
        pytest.param({"oldest": 900}, 2, ["quarantine"], "nobody", id="and it may have commits of its own"),
    ],
)
def test_a_standby_follows_the_writer_or_is_rebuilt(
    north: North, theirs: dict[str, Any], timeline: int, deeds: list[str], follows: str
) -> None:
    north.has(STANDBY)
    writer = replace(WRITER, position=[timeline, 1000], details=HISTORY | theirs)
    north.step(THEIRS, replace(REPLICA, is_following=False), writer)
    assert (north.deeds, north.follows) == (deeds, follows)


def test_data_is_never_given_up_for_a_different_database(north: North) -> None:
    north.has(STANDBY)
    with pytest.raises(HostError, match="different database"):
        north.step(THEIRS, REPLICA, replace(WRITER, details=HISTORY | {"system": "8", "oldest": 900}))
    assert (north.deeds, north.follows) == ([], "nobody")


def test_a_configuration_that_has_changed_meanwhile_is_not_overwritten(north: North) -> None:
    north.has(STANDBY | {"pause": True})
    site.set_standby_cluster(north.member, json.dumps(STANDBY), None)
    assert north.follows == "nobody"


def test_a_fenced_member_reports_a_position_from_behind_the_fence(
    north: North, monkeypatch: pytest.MonkeyPatch
) -> None:
    beats, reports = iter((REPLICA, replace(REPLICA, position=[1, 600]), REPLICA)), []
    monkeypatch.setattr(site, "beat_and_report", lambda *_: next(beats))
    monkeypatch.setattr(sites, "publish_report", lambda _, own: reports.append(own))
    north.has(STANDBY)
    site.reconcile(north.member, view(THEIRS, None), 0.0)
    north.dcs.keys = None
    with pytest.raises(DcsError):
        site.reconcile(north.member, view(THEIRS, None), 0.0)
    assert reports == [replace(FENCED, position=[1, 600]), REPLICA], "without the dcs it does not claim to be fenced"


def test_patroni_starts_only_at_a_site_that_is_in_charge_or_fenced(
    north: North, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("IN_CHARGE", "STANDBY"):
        monkeypatch.setattr(site_state, name, str(tmp_path / name))
    north.has(WRITING)
    assert (site.may_start_patroni(north.member), north.follows) == (False, "")
    (tmp_path / "STANDBY").touch()
    assert [site.may_start_patroni(north.member) for _ in range(2)] == [False, True]
    assert north.follows == "nobody"
    north.has(WRITING)
    (tmp_path / "IN_CHARGE").touch()
    assert site.may_start_patroni(north.member)


@pytest.mark.parametrize(
    ("here", "fetched"),
    [
        pytest.param({}, True, id="missing"),
        pytest.param({(1, 5): 5}, True, id="being received"),
        pytest.param({(1, 5): 5, (1, 6): 2}, True, id="the next one is recycled"),
        pytest.param({(1, 5): 1, (1, 6): 6}, True, id="it is recycled itself"),
        pytest.param({(1, 5): 5, (2, 6): 6}, True, id="another timeline goes on"),
        pytest.param({(1, 5): 5, (1, 6): 6}, False, id="complete"),
    ],
)
def test_a_segment_that_is_complete_here_is_not_fetched_from_the_other_site(
    north: North, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, here: dict[tuple[int, int], int], fetched: bool
) -> None:
    """``here``: by timeline and number, the segment whose WAL a file holds."""
    (wal := tmp_path / "data/pg_wal").mkdir(parents=True)
    for (timeline, number), holds in here.items():
        (wal / f"{timeline:08X}{number:016X}").write_bytes(bytes(8) + (holds << 24).to_bytes(8, sys.byteorder))
    member = replace(north.member, facts=replace(north.member.facts, segment_mb=16))
    monkeypatch.setattr(
        sites, "read_view", lambda: view(THEIRS, replace(WRITER, details=HISTORY | {"oldest": 9 << 24}))
    )
    monkeypatch.setattr(remote_archive, "fetch", lambda *_: north.deeds.append("fetch"))
    assert site.fetch(member, f"{1:08X}{5:016X}", tmp_path / "segment") is fetched
    assert north.deeds == ["fetch"] * fetched
