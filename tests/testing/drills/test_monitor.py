"""Watching machines: the helper for real, on this machine without a cluster; streams and alarms by fakes."""

import asyncio
import json
import time
from pathlib import Path
from typing import Any

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State, Watch, WatchSample
from holdfast.core.design.design import make_design
from holdfast.core.preflight.service import neighbours
from holdfast.core.status.status import Status, derive_status, unreachable_readings
from holdfast.engines.cache import valkey
from holdfast.engines.cache.valkey.probes import read_accepts_writes
from holdfast.engines.database import postgres
from holdfast.engines.database.postgres.probes import read_leader_sample
from holdfast.testing.drills.monitoring import monitor
from holdfast.testing.drills.monitoring.alarms import StatusSample, alarm_moments, sample_status
from holdfast.testing.drills.monitoring.clocks import make_clock_reading
from holdfast.testing.drills.monitoring.host_monitor import StreamLog
from holdfast.testing.drills.monitoring.invariants import MAX_SAMPLE_GAP_S, find_violations
from holdfast.testing.drills.monitoring.monitor import Monitor, Observations
from holdfast.testing.drills.monitoring.samples import extract_samples, max_clock_error_s
from holdfast.testing.lab.processes import read_cmdline, read_process_table
from tests.support.cluster_files import example_design
from tests.support.fake_monitoring import Machines, read_role
from tests.support.toy_engines import TOYS, spec

PERIOD_S = 0.1
# Longer than anything takes on any computer, whatever else goes on there.
LIMIT_S = 30


def monitor_of(machines: Machines) -> Monitor:
    return Monitor(machines.design(), machines.connect, period_s=PERIOD_S, status_period_s=0.3)


async def until_health(monitor: Monitor, health: str) -> None:
    async with asyncio.timeout(LIMIT_S):
        while monitor.status is None or monitor.status.health != health:
            await asyncio.sleep(0.05)


def roles(seen: Observations) -> list[str]:
    # Where much else goes on, an answer may take longer than a second: then the reserve behind the comma is right.
    return [each.text.partition(", as far")[0] for each in seen.moments if each.kind == "role"]


@pytest.mark.slow
def test_roles_are_followed_on_all_machines(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    machines.say("a", "leader 1")

    async def drill() -> Observations:
        async with monitor_of(machines) as monitor:
            await asyncio.sleep(0.5)
            machines.say("a", "replica")
            await asyncio.sleep(1.0)
            machines.say("b", "leader 2")
            await asyncio.sleep(0.5)
            return await monitor.gather()

    seen = asyncio.run(drill())
    assert roles(seen) == ["a leads the store (1)", "nobody leads the store", "b leads the store (2)"]
    assert seen.violations == ()


@pytest.mark.slow
def test_nobody_is_asked_for_health_while_the_monitor_pauses(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(monitor, "PAUSE_S", 1.0)
    machines = Machines(tmp_path)
    machines.say("a", "leader 1")

    async def drill() -> tuple[Status | None, float]:
        async with monitor_of(machines) as seeing:
            await until_health(seeing, "healthy")
            await seeing.pause_probes()
            begun_s, before = time.monotonic(), seeing.status
            await asyncio.sleep(0.8)
            resting = seeing.status
            async with asyncio.timeout(30):
                while seeing.status is before:
                    await asyncio.sleep(0.02)
            assert resting is before
            return seeing.status, time.monotonic() - begun_s

    status, looked_after_s = asyncio.run(drill())
    assert status is not None
    assert looked_after_s >= 1.0


@pytest.mark.slow
def test_two_leaders_are_seen(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    machines.say("a", "leader 1")

    async def drill() -> tuple[Observations, list[float], float]:
        async with monitor_of(machines) as monitor:
            times_s = [time.monotonic()]
            machines.say("c", "leader 2")
            first_s = await until_two_led(monitor, times_s[0])
            # Longer than the first answers tell: it goes on for as long as both lead.
            times_s.append(await until_two_led(monitor, first_s + 0.3))
            machines.say("a", "replica")
            await until_it_follows(monitor, "a")
            times_s.append(time.monotonic())
            return await monitor.gather(), times_s, max(map(max_clock_error_s, monitor._stream_logs().values()))

    seen, (begun_s, last_s, ended_s), error_s = asyncio.run(drill())
    # Where much else goes on, answers may be so late that nothing is known in between: then it is seen in parts.
    assert begun_s - error_s <= seen.violations[0].at_s <= last_s
    ends_s = [each.until_s for each in seen.violations if each.until_s is not None]
    assert last_s <= ends_s[-1] + error_s
    assert ends_s[-1] <= ended_s + error_s
    assert all("a (1) and c (2) at once" in each.text for each in seen.violations)


async def until_two_led(monitor: Monitor, since_s: float) -> float:
    """Wait until two were seen to lead at once after a moment; return until when."""
    async with asyncio.timeout(LIMIT_S):
        while True:
            errors_s = {place: max_clock_error_s(logs) for place, logs in monitor._stream_logs().items()}
            found = find_violations(monitor._roles(), monitor._samples(), errors_s, PERIOD_S)
            if found and found[-1].until_s is not None and found[-1].until_s > since_s:
                return found[-1].until_s
            await asyncio.sleep(0.05)


async def until_it_follows(monitor: Monitor, host: str) -> None:
    """Wait until a host answers that it does not lead."""
    async with asyncio.timeout(LIMIT_S):
        while [each for each in monitor._samples() if each.observer == host][-1].holders:
            await asyncio.sleep(0.05)


@pytest.mark.slow
def test_a_machine_that_does_not_answer_is_a_finding_and_watched_as_soon_as_it_does(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    machines.down = {"b"}
    machines.say("b", "leader 7")

    async def drill() -> Observations:
        async with monitor_of(machines) as monitor:
            await until_health(monitor, "degraded")
            await asyncio.sleep(1.2)
            machines.down = set()
            await until_health(monitor, "healthy")
            await asyncio.sleep(1.5)
            return await monitor.gather()

    seen = asyncio.run(drill())
    # Where much else goes on, others may be late, too, and later b once more.
    alarm = next(each for each in seen.moments if each.kind == "alarm" and each.host == "b")
    assert alarm.text == "b does not answer"
    assert alarm.until_s is not None
    assert "b leads the store (7)" in roles(seen)


@pytest.mark.slow
def test_an_unreadable_answer_is_no_answer(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    machines.say("a", "mumble")

    async def drill() -> Observations:
        async with monitor_of(machines) as monitor:
            await asyncio.sleep(2 * MAX_SAMPLE_GAP_S)
            return await monitor.gather()

    seen = asyncio.run(drill())
    (nobody,) = [each.text for each in seen.moments if each.kind == "role"]
    # Where much else goes on, others may be late, too.
    assert nobody.startswith("nobody leads the store, as far as could be seen (a"), nobody


@pytest.mark.slow
def test_all_of_it_ends_when_the_block_fails(tmp_path: Path) -> None:
    machines = Machines(tmp_path)

    async def drill() -> None:
        async with monitor_of(machines):
            raise ValueError("the drill broke off")

    with pytest.raises(ValueError, match="broke off"):
        asyncio.run(drill())
    # All are killed, but only the first of each group was waited for: the others end when they get a processor.
    until = time.monotonic() + 5.0
    while (left := running(tmp_path)) and time.monotonic() < until:
        time.sleep(0.02)
    assert left == []


def running(folder: Path) -> list[int]:
    """Return the processes whose arguments name a folder."""
    name = str(folder).encode()
    return [pid for pid in read_process_table() if any(name in each for each in read_cmdline(pid))]


# The helper's neighbours


def test_a_probe_asks_everybody_and_names_no_sender() -> None:
    frame = neighbours.build_probe_frame(b"\x02\0\0\0\0\x01", bytes([10, 9, 0, 100]))
    assert frame[:6] == b"\xff" * 6
    assert frame[12:14] == b"\x08\x06"
    assert frame[28:32] == bytes(4)
    assert frame[-4:] == bytes([10, 9, 0, 100])


def test_only_a_reply_to_us_for_the_address_counts() -> None:
    ours, other, address = b"\x02\0\0\0\0\x01", b"\x02\0\0\0\0\x02", bytes([10, 9, 0, 100])
    reply = neighbours._ARP_FRAME.pack(ours, other, 0x0806, 1, 0x0800, 6, 4, 2, other, address, ours, bytes(4))
    assert neighbours.parse_reply_sender(reply, ours, address) == other
    assert neighbours.parse_reply_sender(reply + bytes(18), ours, address) == other
    assert neighbours.parse_reply_sender(reply, other, address) == b""
    assert neighbours.parse_reply_sender(reply, ours, bytes([10, 9, 0, 101])) == b""
    assert neighbours.parse_reply_sender(neighbours.build_probe_frame(other, address), ours, address) == b""
    assert neighbours.parse_reply_sender(reply[:20], ours, address) == b""


def test_a_local_address_is_known_by_the_routing_table() -> None:
    assert neighbours.is_local_address("127.0.0.1")
    assert not neighbours.is_local_address("127.0.0.255")
    assert not neighbours.is_local_address("198.51.100.7")


# From what was told to what was seen


def a_log(*events: dict[str, Any]) -> StreamLog:
    log = StreamLog(
        clock_readings=[make_clock_reading(10.0, 10.002, 1.001, 0.0), make_clock_reading(20.0, 20.002, 11.001, 10.0)],
    )
    log.watch_events += events
    return log


def heard(mono_s: float, *answers: list[object], arp: list[object] | None = None) -> dict[str, Any]:
    return {"event": "seen", "mono_s": mono_s, "answers": list(answers), "arp": arp, "holds": None}


def test_answers_become_samples_on_the_clock_of_the_drill() -> None:
    watch = Watch("leader", "leads", (), "?", read_role)
    watches, macs = {"w": watch}, {"02:00:00:00:00:02": "b"}
    arp = [2.0, 2.1, ["02:00:00:00:00:02", "02:00:00:00:00:99"]]
    log = a_log(heard(2.25, ["w", 2.0, 2.1, "leader 4"], ["w", 2.2, 2.3, "mumble"], arp=arp))
    first, second = extract_samples(log, "a", watches, macs)
    assert (first.asked_s, first.answered_s) == pytest.approx((11.0, 11.1))
    assert (first.role, first.observer, first.holders, first.tenure) == ("leader", "a", ("a",), "4")
    assert second.holders == ("b", "02:00:00:00:00:99")
    assert extract_samples(StreamLog(watch_events=log.watch_events), "a", watches, macs) == ()


# Findings


def found(at_s: float, **reasons: str) -> StatusSample:
    design = make_design(spec(), TOYS)
    readings = {each: Reading(State.OK) for each in design.members}
    for host, reason in reasons.items():
        readings[Member("store", host)] = Reading(State.DEGRADED, reason=reason)
    return sample_status(derive_status(design, readings), at_s)


def test_a_finding_has_a_begin_and_an_end_though_its_figures_change() -> None:
    history = [found(1), found(3, a="4 MiB behind"), found(5, a="5 MiB behind", b="slow"), found(7, b="slow")]
    first, second = alarm_moments(history)
    assert (first.text, first.at_s, first.until_s, first.host) == ("store@a: 4 MiB behind", 3, 7, "a")
    assert (second.text, second.at_s, second.until_s) == ("store@b: slow", 5, None)


def test_a_host_that_does_not_answer_is_one_finding() -> None:
    design = make_design(spec(), TOYS)
    readings = {each: Reading(State.OK) for each in design.members} | dict(
        unreachable_readings(design.members_on("a"), "no answer")
    )
    assert [each.text for each in sample_status(derive_status(design, readings), 1).alarms] == ["a does not answer"]


# What engines answer


@pytest.mark.parametrize(
    ("answer", "held"),
    [
        ("leader 4", WatchSample(True, "timeline 4")),
        ("replica", WatchSample(False)),
        ("leader", None),
        ("leader x", None),
        ("", None),
        ("FATAL: the database system is starting up", None),
    ],
)
def test_a_database_says_whether_it_writes(answer: str, held: WatchSample | None) -> None:
    assert read_leader_sample(answer) == held


@pytest.mark.parametrize(
    ("answer", "held"),
    [
        ("master 2", WatchSample(True)),
        ("master -", WatchSample(True)),
        ("master 0", WatchSample(False)),
        ("slave 0", WatchSample(False)),
        ("slave -", WatchSample(False)),
        ("master", None),
        ("silent: TimeoutError", None),
        ("", None),
    ],
)
def test_a_cache_says_whether_it_accepts_writes(answer: str, held: WatchSample | None) -> None:
    assert read_accepts_writes(answer) == held


def test_a_question_is_one_line() -> None:
    made = example_design()
    (database,) = postgres.component.drills.watches(made.contexts[Member("postgres", "a")])
    assert "\n" not in database.question
    assert any(word.endswith("/17/bin/psql") for word in database.argv)
    assert valkey.component.drills.watches is not None
    json.dumps(database.argv)
