"""Each probe runs in a child of its own, and no failure of one harms the others."""

import os
import signal
import time
from pathlib import Path
from typing import Any

import pytest

from holdfast.core.contract.probes import Call
from holdfast.host import commands
from holdfast.host.probe_runner import TIMED_OUT, run_probes
from tests.support.probing import probe_entry, shell_entry


def misbehave(how: str) -> dict[str, Any]:
    if how == "die":
        os.kill(os.getpid(), signal.SIGKILL)
    if how == "refuse":
        raise ConnectionRefusedError("refused")
    if how == "descriptors":
        return {"open": os.listdir("/proc/self/fd")}  # noqa: PTH208
    return {"large": {"text": "x" * 1_000_000}}[how]


def run_misbehaving(how: str) -> Any:
    return run_probes([probe_entry(Call(f"{__name__}:misbehave", {"how": how}))], scale_timeout=False)["k"]


def test_failures_become_answers() -> None:
    assert run_misbehaving("refuse") == {"error": "refused"}
    assert run_misbehaving("other") == {"exception": "KeyError: 'other'"}
    assert "exception" in run_misbehaving("die")
    assert "exception" in run_probes([probe_entry(Call("no_such_module:f", {}))], scale_timeout=False)["k"]


def test_an_answer_may_be_larger_than_a_pipe() -> None:
    assert len(run_misbehaving("large")["text"]) == 1_000_000


def test_a_probe_holds_no_descriptor_of_its_parent(tmp_path: Path) -> None:
    with (tmp_path / "lock").open("w"):
        # The fourth is that of the listing itself.
        assert sorted(run_misbehaving("descriptors")["open"]) == ["0", "1", "2", "3"]


def test_a_probe_that_survives_its_kill_blocks_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    kill_tree, survivors, started_s = commands.kill_tree, list[int](), time.monotonic()
    monkeypatch.setattr(commands, "kill_tree", survivors.append)
    probes = [shell_entry("sleep 60", 0.1, "hung"), shell_entry("echo here")]
    answers = run_probes(probes, scale_timeout=False, max_parallel=1)
    kill_tree(*survivors)
    assert (answers["hung"], answers["k"]["stdout"]) == (TIMED_OUT, "here\n")
    assert time.monotonic() - started_s < 30


def test_the_next_run_reaps_a_killed_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    kill_tree, pids = commands.kill_tree, list[int]()
    monkeypatch.setattr(commands, "kill_tree", pids.append)
    run_probes([shell_entry("sleep 60", 0.1)], scale_timeout=False)
    (pid,) = pids
    kill_tree(pid)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    run_probes([], scale_timeout=False)
    assert not Path(f"/proc/{pid}").exists()
