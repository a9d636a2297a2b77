"""When a leader keeps its clients waiting: reached by no majority and by no dcs, and until it is known who leads."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from holdfast.engines.database.watcher.service import self_fencing
from holdfast.engines.database.watcher.service.heartbeats import GONE_S, LISTED_WITHIN_S, SUSPECT_S, Heartbeats
from holdfast.engines.database.watcher.service.self_fencing import NO_MAJORITY_S, SelfFencing
from tests.support.watcher import HOSTS, settings_of

NOW = 1000.0


class Clock:
    """Stands for the monotonic clock of both modules."""

    def __init__(self) -> None:
        self.now = NOW

    def monotonic(self) -> float:
        return self.now


class Api:
    """Answers as the database's API of this host does."""

    def __init__(self) -> None:
        self.standing = {"role": "primary"}
        self.pid = 0

    def request(self, _method: str, _path: str) -> dict[str, str]:
        return self.standing


class Place:
    """A host whose kernel only notes what it is told."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, folder: Path, hosts: str = "abc") -> None:
        self.folder = folder
        self.clock, self.database = Clock(), Api()
        self.loaded: list[str] = []
        self.said: list[str] = []
        monkeypatch.setattr("holdfast.engines.database.watcher.service.heartbeats.time", self.clock)
        monkeypatch.setattr(self_fencing, "block_clients", lambda port: self.loaded.append(f"block {port}"))
        monkeypatch.setattr(self_fencing, "unblock_clients", lambda: self.loaded.append("unblock"))
        settings = settings_of(pid_file=str(folder / "postmaster.pid"))
        settings = settings._replace(hosts={name: HOSTS[name] for name in hosts})
        self.heartbeats = Heartbeats(settings)
        self.own = SelfFencing(settings, self.heartbeats, self.database, self.said.append)  # type: ignore[arg-type]

    def leads(self) -> None:
        """See in the dcs that this host leads."""
        self.own.record_dcs_read(self.clock.now, leader="a", is_enabled=True)

    def passes(self, for_s: float) -> None:
        """Let time pass, looked at as often as the service looks."""
        until = self.clock.now + for_s
        while self.clock.now < until:
            self.clock.now += self_fencing.STEP_S
            self.own.step(self.clock.now)


@pytest.fixture
def place(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Place:
    return Place(monkeypatch, tmp_path)


def test_a_leader_that_reaches_nobody_keeps_clients_waiting_before_another_can_lead(place: Place) -> None:
    place.leads()
    place.passes(NO_MAJORITY_S - 0.1)
    assert not place.own.blocked_since
    place.passes(0.2)
    assert place.own.blocked_since
    assert place.own.blocked_since - NOW < GONE_S, "others may act after this"
    assert place.loaded == ["block 5432"]
    assert place.heartbeats.is_isolated, "it must be given up by those who hear it"


def test_one_other_host_of_three_is_enough(place: Place) -> None:
    place.leads()
    for _ in range(30):
        place.heartbeats.record_datagram("b", "holdfast-watch well a c", is_late=False)
        place.passes(0.1)
    assert not place.own.blocked_since


@pytest.mark.parametrize(("text", "late"), [("holdfast-watch well c", False), ("holdfast-watch well a c", True)])
def test_who_is_heard_but_does_not_hear_us_is_not_reached(place: Place, text: str, late: bool) -> None:
    place.leads()
    for _ in range(12):
        place.heartbeats.record_datagram("b", text, late)
        place.passes(0.1)
    assert place.own.blocked_since, "mute, or stopped until now: what waited in the meantime is old"


@pytest.mark.parametrize("text", ["", "holdfast-watch", "holdfast-watch "])
def test_a_truncated_datagram_is_no_sign_of_life(place: Place, text: str) -> None:
    heard_at = place.heartbeats.alive_at["b"]
    place.passes(0.1)
    place.heartbeats.record_datagram("b", text, is_late=False)
    assert place.heartbeats.alive_at["b"] == heard_at


def test_the_dcs_is_enough_too(place: Place) -> None:
    place.leads()
    for _ in range(30):
        place.leads()
        place.passes(0.1)
    assert not place.own.blocked_since


def test_a_leader_that_only_the_dcs_reaches_is_shunned_after_a_while_of_its_own_running_time(place: Place) -> None:
    def goes_on(for_s: float) -> bool:
        until = place.clock.now + for_s
        while place.clock.now < until:
            place.leads()
            place.passes(self_fencing.STEP_S / 2)
        return place.own.is_isolated(place.clock.now)

    assert not goes_on(self_fencing.ISOLATED_S - 0.2)
    place.heartbeats.discount_pause(5.0)
    assert not goes_on(self_fencing.ISOLATED_S - 0.2), "while it was stopped it could reach nobody"
    place.heartbeats.record_reply("b")
    assert not goes_on(self_fencing.ISOLATED_S + NO_MAJORITY_S - 0.2)
    assert goes_on(0.4)
    place.heartbeats.record_reply("b")
    place.passes(0.1)
    assert not place.own.is_isolated(place.clock.now)


def test_a_look_that_shows_another_leader_takes_effect_at_once(place: Place) -> None:
    place.leads()
    place.passes(0.5)
    place.leads()
    place.passes(0.4)
    assert not place.own.blocked_since
    place.own.record_dcs_read(place.clock.now, leader="b", is_enabled=True)
    place.passes(self_fencing.STEP_S)
    assert place.own.blocked_since


def test_it_ends_when_the_dcs_says_that_this_host_leads_on(place: Place) -> None:
    place.leads()
    place.passes(5.0)
    assert place.own.blocked_since
    place.heartbeats.record_reply("b")
    place.passes(0.1)
    assert place.own.blocked_since, "being reached again says nothing about who leads"
    place.leads()
    place.passes(0.1)
    assert (place.own.blocked_since, place.heartbeats.is_isolated, place.loaded[-1]) == (0.0, False, "unblock")


def test_it_ends_when_the_database_follows_another_leader(place: Place) -> None:
    place.leads()
    place.passes(5.0)
    place.database.standing = {"role": "replica"}
    place.passes(1.0)
    assert place.own.blocked_since, "it still has commits that nobody else has"
    place.database.standing = {"role": "replica", "replication_state": "streaming"}
    place.passes(1.0)
    assert not place.own.blocked_since
    place.passes(5.0)
    assert place.loaded == ["block 5432", "unblock"], "and a replica does not begin again"


def test_a_planned_handing_over_keeps_nobody_waiting(place: Place) -> None:
    place.leads()
    place.own.record_dcs_read(place.clock.now, leader="b", is_enabled=True)
    place.database.standing = {"role": "replica", "replication_state": "streaming"}
    for _ in range(30):
        place.heartbeats.record_reply("b")
        place.passes(0.1)
    assert place.loaded == []


@pytest.mark.parametrize(("recovering", "ended"), [((), True), ((17,), False)])
def test_a_database_that_nobody_stops_though_it_was_deposed_is_stopped(
    place: Place, monkeypatch: pytest.MonkeyPatch, recovering: tuple[int, ...], ended: bool
) -> None:
    monkeypatch.setattr(self_fencing, "find_processes", lambda _word: recovering)
    process = subprocess.Popen(["sleep", "60"], cwd=place.folder)
    try:
        place.database.pid = process.pid
        place.leads()
        place.own.record_dcs_read(place.clock.now, leader="b", is_enabled=True)
        place.passes(self_fencing.DEPOSED_GRACE_S - 0.1)
        assert process.poll() is None, "its manager is given the time to do it"
        place.passes(0.2)
        if ended:
            assert process.wait(5) == -signal.SIGKILL
            assert "was not stopped: stopping the database" in place.said[-2]
    finally:
        assert (process.poll() is None) is not ended, "a replica is no danger"
        process.kill()
        process.wait()


@pytest.mark.parametrize(("leader", "noted", "at_once"), [("b", True, 1), ("b", False, 1), ("", True, 0)])
def test_a_leader_that_slept_while_another_was_elected_is_stopped_at_once(
    place: Place, monkeypatch: pytest.MonkeyPatch, leader: str, noted: bool, at_once: int
) -> None:
    stopped: list[str] = []
    monkeypatch.setattr(SelfFencing, "_stop_database", lambda _self, why: stopped.append(why))
    place.leads()
    place.clock.now += 40.0
    if noted:
        place.heartbeats.discount_pause(40.0)
    place.own.record_dcs_read(place.clock.now, leader=leader, is_enabled=True)
    place.passes(self_fencing.STEP_S)
    assert len(stopped) == at_once, "its manager slept as well, and needs a second or more"
    place.passes(self_fencing.DEPOSED_GRACE_S)
    assert sum("no longer leads" in why for why in stopped) == 1


@pytest.mark.parametrize("hindrance", ["", "stopped itself", "reached", "led on"])
def test_a_leader_that_nobody_answers_stops_its_database_before_another_is_elected(
    place: Place, monkeypatch: pytest.MonkeyPatch, hindrance: str
) -> None:
    stopped: list[str] = []
    monkeypatch.setattr(SelfFencing, "_stop_database", lambda _self, why: stopped.append(why))
    place.leads()
    place.passes(NO_MAJORITY_S + 0.1)
    assert place.own.blocked_since
    if hindrance == "stopped itself":
        place.heartbeats.discount_pause(1.0)
    elif hindrance == "reached":
        place.heartbeats.record_datagram("b", "holdfast-watch well a", is_late=False)
    elif hindrance == "led on":
        place.leads()
    place.passes(self_fencing.STOP_AFTER_S)
    assert len(stopped) == (0 if hindrance else 1)
    place.passes(5.0)
    assert len(stopped) == (0 if hindrance in ("stopped itself", "reached") else 1), "once is enough"


def test_the_leader_of_two_hosts_blocks_its_clients_but_keeps_its_database(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    stopped: list[str] = []
    monkeypatch.setattr(SelfFencing, "_stop_database", lambda _self, why: stopped.append(why))
    place = Place(monkeypatch, tmp_path, hosts="ab")
    place.leads()
    place.passes(5.0)
    assert (place.loaded, stopped) == (["block 5432"], [])
    place.leads()
    place.passes(0.1)
    assert place.loaded == ["block 5432", "unblock"], "the dcs has a leader again, and the replica is still dead"


def test_a_mute_leader_stops_its_database_as_early_as_one_that_is_cut_off(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    stopped: list[float] = []
    monkeypatch.setattr(SelfFencing, "_stop_database", lambda _self, _why: stopped.append(place.clock.now))
    place.leads()
    while place.clock.now < NOW + 3:
        named = "a c" if place.clock.now <= NOW + LISTED_WITHIN_S else "c"
        place.heartbeats.record_datagram("b", f"holdfast-watch well {named}", is_late=False)
        place.passes(0.01)
    assert stopped[0] - NOW <= NO_MAJORITY_S + self_fencing.STOP_AFTER_S + 2 * self_fencing.STEP_S


def test_it_stays_out_where_early_failover_does(place: Place) -> None:
    place.own.record_dcs_read(place.clock.now, leader="a", is_enabled=False)
    place.passes(10.0)
    assert place.loaded == []


def test_a_host_that_is_alone_is_heard_as_silence(place: Place) -> None:
    place.heartbeats.last_loop_at = place.clock.now + 100
    for _ in range(20):
        place.clock.now += 0.1
        place.heartbeats.record_datagram("b", "holdfast-watch alone a", is_late=False)
    assert "b" in place.heartbeats.silent_peers(GONE_S)
    assert place.heartbeats.build_datagram() == "holdfast-watch well b", (
        "it hears of it all the same, so both find together again"
    )
    place.clock.now += SUSPECT_S + LISTED_WITHIN_S
    assert place.heartbeats.build_datagram() == "holdfast-watch well"


FLUSH_WHILE_BLOCKED = """
import subprocess
from holdfast.engines.database.watcher.service.client_block import block_clients, unblock_clients

for _ in range(2):
    block_clients(5432)
    subprocess.run("nft flush ruleset; nft list ruleset", shell=True)
    unblock_clients()
    subprocess.run("nft list ruleset", shell=True)
"""


@pytest.mark.slow
def test_the_block_outlasts_a_flush_of_the_firewall() -> None:
    in_own_network = ("unshare", "--map-root-user", "--net")
    if subprocess.run((*in_own_network, "nft", "list", "tables"), capture_output=True, check=False).returncode:
        pytest.skip("needs nft and a network namespace")
    rules = subprocess.check_output((*in_own_network, sys.executable, "-c", FLUSH_WHILE_BLOCKED), text=True)
    assert rules.count("tcp dport 5432 counter packets 0 bytes 0 drop") == 2
