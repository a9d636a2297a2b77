"""Which file locks a restart waits for, and for how long."""

import json

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output, merge_readings
from holdfast.engines.files.gluster.probes import probes
from holdfast.engines.files.gluster.service.file_locks import HeldLock, count_copies
from holdfast.features.patch.engine.service.gate import ClusterHealth, MemberHealth, endangered_locks
from tests.support.cluster_files import build_design

LOCK = "granted-posix-lock[0] = owner = 5e1f, cmd = F_SETLKW fl_type = F_WRLCK, fl_start = 0, fl_end = 9"


def connection(*remote_descriptors: int) -> str:
    """Return the state of a connection with one unlocked file, and files that one process has locked."""
    locked = (f"fd.{number}.remote_fd = {fd}\n{LOCK}\n" for number, fd in enumerate(remote_descriptors, 1))
    return f"fd.0.remote_fd = 7\n{''.join(locked)}connected = 1\n"


@pytest.mark.parametrize(
    ("connections", "copies"),
    [
        ([(), (), ()], []),
        ([(0,), (0,), (0,)], [3]),
        ([(-1,), (0,), (0,)], [2]),
        ([(), (0,), (0,)], [2]),
        ([(-1,), (), ()], []),
        ([(), (0,), ()], []),
        ([(-1,), (-1,), (-1,)], [0]),
        ([(-1, 1), (-1, 1), (0, 1)], [3, 1]),
    ],
)
def test_a_brick_has_a_lock_while_the_file_is_open_on_it(connections: list[tuple[int]], copies: list[int]) -> None:
    assert list(count_copies([connection(*each) for each in connections]).values()) == copies


def test_a_lock_needs_a_majority_of_the_bricks() -> None:
    locks = [HeldLock(3, 3), HeldLock(2, 3), HeldLock(1, 3), HeldLock(1, 1), HeldLock(0, 1)]
    assert [lock.is_lost for lock in locks] == [False, False, True, False, True]
    assert [lock.is_at_risk for lock in locks] == [False, True, False, False, False]


@pytest.mark.parametrize(
    ("app", "folder", "wait_s"),
    [
        ("", "", 600),
        ("schedule: {bill: {command: bill, at: hourly, stop_within: 3h}}", "", 10800),
        ("", "lock_wait: 30s", 30),
        ("", "locking: false", 0),
    ],
)
@pytest.mark.parametrize("at_risk", [0, 1])
def test_other_hosts_wait_only_for_a_lock_with_two_copies(app: str, folder: str, wait_s: int, at_risk: int) -> None:
    design = build_design(
        "name: shop\nhosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}\nlayers:\n"
        f"  app: {{source: app, command: app, files: [uploads], {app}}}\n  uploads: {{kind: files, {folder}}}\n"
    )
    (probe,) = probes(design.contexts[Member("uploads", "a")])
    answer = {"mounted": True, "copies": dict.fromkeys("abc", True), "waiting": 0}
    output = Output(0, json.dumps({**answer, "locks": 1, "locks_at_risk": at_risk}), "")
    reading = merge_readings((probe.read(output),))
    assert reading.lock_waits_s == (dict.fromkeys("abc" if at_risk else "a", wait_s) if wait_s else {})


def test_a_patch_waits_for_the_locks_that_need_its_host_until_it_hears_of_their_end() -> None:
    holder = MemberHealth("uploads", "c", True, "ok", lock_waits_s={"b": 600.0})
    assert not endangered_locks(ClusterHealth("a", [holder]), {})
    seen = endangered_locks(ClusterHealth("b", [holder]), {})
    assert seen == {"uploads@c": 600}
    assert endangered_locks(ClusterHealth("b", []), seen) == seen
    assert endangered_locks(ClusterHealth("b", [MemberHealth("uploads", "c", True, "unknown")]), seen) == seen
    assert not endangered_locks(ClusterHealth("b", [MemberHealth("uploads", "c", True, "ok")]), seen)
