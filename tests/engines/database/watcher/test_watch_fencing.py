"""A voter acts on its decisions: nothing is promised that the kernel does not enforce, whatever fails on the way."""

import ssl
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from holdfast.engines.database.watcher.service import fencing, watcher
from holdfast.engines.database.watcher.service.dcs import Dcs
from holdfast.engines.database.watcher.service.heartbeats import Heartbeats
from holdfast.engines.database.watcher.service.local import LocalDatabase
from holdfast.engines.database.watcher.service.self_fencing import SelfFencing
from holdfast.engines.database.watcher.service.values import (
    Fence,
    LeaderKey,
    Observations,
    Snapshot,
    SyncKey,
    Txn,
    WatcherKey,
)
from holdfast.host import commands
from holdfast.host.dcs import DcsError
from tests.support.watcher import HOSTS, settings_of

DOUBTED = Snapshot(
    LeaderKey("a", 40), SyncKey("a", ("b", "c"), 1, 50), doubts=dict.fromkeys("bc", WatcherKey("a", 40, 60))
)
GONE = Observations(frozenset("a"), frozenset("a"), is_answer_overdue=True)


class Voter(Dcs):
    """Host b, with a dcs and a kernel that only note what they are told. ``failing``: nft's exit code by its verb."""

    def __init__(self) -> None:
        settings = settings_of("b")
        super().__init__(settings, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        self.snapshot, self.written, self.silent = DOUBTED, list[str](), set[str]()
        self.rules, self.failing = "", dict[str, int]()
        heartbeats, local = Heartbeats(settings), LocalDatabase(settings, {}, print)
        self.watcher = watcher.Watcher(self, heartbeats, local, SelfFencing(settings, heartbeats, local, print))

    def read_snapshot(self) -> Snapshot:
        if "look" in self.silent:
            raise DcsError("silent")
        return self.snapshot

    def run(self, txn: Txn) -> bool:
        if "run" in self.silent:
            raise DcsError("silent")
        self.written += [key for key, _ in txn.puts]
        return True

    def nft(
        self, argv: tuple[str, ...], _timeout_s: float, stdin_data: str | None = None, **_: Any
    ) -> commands.Result:
        if code := self.failing.get(argv[1]):
            return commands.Result("nft", code, stderr="no luck")
        self.rules = self.rules if stdin_data is None else stdin_data
        return commands.Result("nft", 0, self.rules)

    @property
    def fences(self) -> bool:
        return f"ip daddr {HOSTS['a']} " in self.rules

    def step(self) -> str:
        return self.watcher._step(replace(GONE, is_fence_verified=self.watcher.is_fence_verified)).action


@pytest.fixture
def voter(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Voter:
    made = Voter()
    monkeypatch.setattr(fencing, "FENCE_FILE", tmp_path / "fence.json")
    monkeypatch.setattr(fencing, "find_processes", lambda _word: ())
    monkeypatch.setattr(watcher, "RUNTIME_DIR", tmp_path)
    monkeypatch.setattr(commands, "run", made.nft)
    return made


def saved() -> Fence | None:
    found = fencing.load_fence()
    return found[0] if found else None


def test_the_fence_is_on_disk_and_in_the_kernel_before_it_is_promised(voter: Voter) -> None:
    assert voter.step() == "fence"
    assert (saved(), voter.fences, voter.written) == (Fence("a", 40), True, [])
    assert voter.step() == "promise"
    assert voter.written == ["our:promise/b"]


@pytest.mark.parametrize("verb", ["-f", "list"])
@pytest.mark.parametrize("exit_code", [1, commands.TIMED_OUT, commands.NOT_FOUND])
def test_nothing_is_promised_while_nft_fails(voter: Voter, verb: str, exit_code: int) -> None:
    voter.failing = {verb: exit_code}
    assert "promise" not in [voter.step() for _ in range(3)]
    voter.failing = {}
    assert [voter.step(), voter.step()] == ["fence", "promise"]


def test_nothing_is_promised_while_a_wal_receiver_lives(voter: Voter, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fencing, "stop_receivers", lambda _word: False)
    assert [voter.step(), voter.step()] == ["fence", "fence"]


def test_a_promise_that_may_still_arrive_is_on_disk(voter: Voter) -> None:
    voter.silent = {"run"}
    assert [voter.step(), voter.step()] == ["fence", "rest"]
    assert saved() == Fence("a", 40, promise_revision=0)


def test_without_the_dcs_a_fence_is_neither_set_nor_lifted(voter: Voter) -> None:
    voter.silent = {"look"}
    assert (voter.step(), voter.fences) == ("rest", False)
    voter.silent = set()
    voter.step()
    voter.silent = {"look"}
    assert (voter.watcher._step(Observations()).action, voter.fences) == ("rest", True)


def test_a_fence_that_cannot_be_lifted_stays_on_disk(voter: Voter) -> None:
    voter.step()
    voter.failing = {"-f": 1}
    assert (voter.watcher._step(Observations()).action, saved()) == ("rest", Fence("a", 40))
    voter.failing = {}
    assert (voter.watcher._step(Observations()).action, saved(), voter.fences) == ("unfence", None, False)


def test_a_removal_that_timed_out_may_have_worked_so_the_fence_is_set_again(voter: Voter) -> None:
    voter.step()
    voter.failing = {"-f": commands.TIMED_OUT}
    voter.watcher._step(Observations())
    voter.failing, voter.rules = {}, ""
    assert (voter.step(), voter.fences, voter.written) == ("fence", True, [])


@pytest.mark.parametrize(("target", "fences"), [("a", True), ("removed", False)])
def test_a_fence_outlives_a_reboot_unless_its_host_has_left(voter: Voter, target: str, fences: bool) -> None:
    fencing.FENCE_FILE.write_text(f'{{"target": "{target}", "under": 40, "asked": 7, "since": 1.5}}')
    voter.watcher.restore_fence()
    assert (voter.fences, fencing.FENCE_FILE.exists()) == (fences, fences)


def test_a_promise_brings_back_a_fence_whose_file_is_damaged(voter: Voter) -> None:
    fencing.FENCE_FILE.write_text('{"target": "a"')
    voter.watcher.restore_fence()
    voter.snapshot = replace(DOUBTED, doubts={}, promises={"b": WatcherKey("a", 40, 61)})
    assert (voter.watcher._step(Observations()).action, voter.fences) == ("fence", True)


def test_rules_that_somebody_has_flushed_are_loaded_again(voter: Voter) -> None:
    voter.step()
    voter.rules = ""
    voter.watcher._verify_fence_rules(voter.watcher.fence_checked_at + watcher.RECHECK_S + 1)
    assert voter.fences
