"""A time limit is never read as a fact, and a slow server gets more time."""

import asyncio
import json
import os
import socket
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from holdfast.core import agent
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import (
    RETRY_TIMEOUT_FACTOR,
    Output,
    Probe,
    Reading,
    State,
    command,
    merge_readings,
    reading_of,
)
from holdfast.core.contract.task import until_role_left
from holdfast.core.contract.warnings import Code
from holdfast.core.errors import UnreachableError
from holdfast.core.service import act, connect, look, processes, survey
from holdfast.core.service.processes import NoAnswerError
from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import LOOK
from holdfast.features.patch.engine.service.gate import (
    ClusterHealth,
    MemberHealth,
    list_excused_members,
    objections_to_leave,
)
from holdfast.features.patch.types import Turn
from holdfast.host import commands, health, probe_runner
from holdfast.host.commands import Result
from holdfast.host.errors import HostError
from tests.support.fake_cluster import Lab
from tests.support.fake_machine import Machine
from tests.support.probing import collect, probe_entry, shell_entry
from tests.support.toy_engines import spec

LATE = {"exit_code": 124, "stdout": "", "stderr": "timed out after 3 s"}
SILENT = Reading(State.UNKNOWN, timed_out=True)
A, B = Member("store", "a"), Member("store", "b")


def slowed(monkeypatch: pytest.MonkeyPatch, times: float) -> None:
    monkeypatch.setattr(commands, "measure_slowness", lambda: times)


def late_once(mark: Path, then: str) -> list[str]:
    """Return a command that hangs the first time."""
    return ["sh", "-c", f'[ -e "$0" ] || {{ touch "$0"; sleep 60; }}; {then}', str(mark)]


def ends(pid: str) -> bool:
    """Return whether a process is gone within moments; nobody may be there to collect it."""
    for _ in range(100):
        if subprocess.run(["ps", "-o", "stat=", "-p", pid], capture_output=True).stdout[:1] in (b"", b"Z"):
            return True
        time.sleep(0.05)
    return False


# Commands on a server


def test_a_slow_server_stretches_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    slowed(monkeypatch, 20)
    done = processes.run(["sh", "-c", "echo one; sleep 0.7; echo two"], 0.5)
    assert (done.exit_code, done.stdout) == (0, "one\ntwo\n")


@pytest.mark.slow
def test_a_program_that_can_wait_stretches_the_limits_of_its_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    slowed(monkeypatch, 20)
    slow = [shell_entry("sleep 0.7", 0.1)]
    assert probe_runner.run_probes(slow, scale_timeout=False)["k"]["exit_code"] == 124
    assert probe_runner.run_probes(slow, scale_timeout=True)["k"]["exit_code"] == 0


@pytest.mark.parametrize(("times", "limit_s"), [(1, 0.2), (3, 0.6)])
def test_a_hang_ends_at_its_limit(monkeypatch: pytest.MonkeyPatch, times: int, limit_s: float) -> None:
    slowed(monkeypatch, times)
    assert processes.run(["sleep", "60"], 0.2) == Result("sleep 60", 124, "", f"timed out after {limit_s} s")


@pytest.mark.parametrize(("start_s", "least", "most"), [(0.25, 5, 20), (60, 20, 20)])
def test_slowness_is_how_long_a_program_takes_to_start(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, start_s: float, least: int, most: int
) -> None:
    python = tmp_path / "python"
    python.write_text(f"#!/bin/sh\nexec sleep {start_s}\n")
    python.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(python))
    assert least <= commands.measure_slowness() <= most


def test_a_quick_server_shortens_no_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commands, "USUAL_START_S", 60.0)
    assert commands.measure_slowness() == 1


@pytest.mark.slow
def test_what_a_probe_has_started_ends_with_it(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    slowed(monkeypatch, 1)
    child = tmp_path / "pid"
    argv = ("sh", "-c", 'sleep 60 & echo $! > "$0"; wait', str(child))
    assert processes.run(list(argv), 1.0).exit_code == 124
    assert ends(child.read_text().strip())
    assert collect(command(*argv), 1.0) == probe_runner.TIMED_OUT
    assert ends(child.read_text().strip())


def test_a_reader_gets_lines_that_end_as_on_unix() -> None:
    argv = ("printf", r"role:master\r\n")
    assert processes.run_checked(argv) == collect(command(*argv))["stdout"] == "role:master\n"


@pytest.mark.slow
def test_a_question_that_timed_out_is_asked_again(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    slowed(monkeypatch, 1)
    assert processes.ask(late_once(tmp_path / "asked", "exit 1"), 1.0).exit_code == 1


def read_exit_code(output: Output) -> Reading:
    return Reading(State.DOWN if output.exit_code else State.OK, warnings={Code.DATA_CORRUPT: output.stdout})


@pytest.mark.slow
def test_metrics_and_the_patcher_ask_again_too(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    slowed(monkeypatch, 1)
    argvs = {"late": late_once(tmp_path / "asked", "echo here"), "hung": ["sleep", "60"], "failed": ["false"]}
    common = {"probe": "p", "units": [], "read": {"function": f"{__name__}:read_exit_code", "options": {}}}
    entries = [probe_entry(command(*argv), 0.5, name) | common | {"member": name} for name, argv in argvs.items()]
    (tmp_path / "probes").write_text(json.dumps(entries))
    health.main(str(tmp_path / "probes"))
    readings = json.loads(capsys.readouterr().out)
    assert [reading["state"] for reading in readings.values()] == ["ok", "unknown", "down"]
    assert readings["late"]["warnings"] == {"DATA_CORRUPT": "here\n"}


@pytest.mark.parametrize("exit_code", processes.TIMED_OUT)
def test_a_step_whose_check_timed_out_is_neither_planned_nor_run(tmp_path: Path, exit_code: int) -> None:
    ran = tmp_path / "ran"
    step = {"name": "s", "unless": ["sh", "-c", f"exit {exit_code}"], "argv": ["touch", str(ran)], "timeout_s": 5}
    for work in (look.inspect_step, act.run_step):
        with pytest.raises(NoAnswerError, match="timed out twice"):
            work(step)
    assert not ran.exists()


@pytest.mark.parametrize("said", [Result("systemctl", 124), Result("systemctl", 1, "", "Connection timed out")])
def test_a_unit_of_which_systemd_says_nothing_is_not_stopped(monkeypatch: pytest.MonkeyPatch, said: Result) -> None:
    monkeypatch.setattr(commands, "run", lambda *_, **__: said)
    with pytest.raises(NoAnswerError, match="systemctl show"):
        look.inspect_systemd({"unit": [{"name": "x.service", "running": True}]})
    found = survey.answer({"probes": [], "archives": {}, "packages": {"x.service": ["x"]}})
    assert found["units_error"]
    assert not found["stopped_units"]


def test_a_check_of_new_files_that_timed_out_has_not_refused_them() -> None:
    with pytest.raises(HostError, match="timed out checking its new configuration"):
        act.verify_configurations([{"name": "x.service", "verify": ["sh", "-c", "exit 124"]}])


def test_a_port_that_answered_while_we_did_not_run_is_not_silent() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert list(connect.try_connections([server.getsockname()], wait_s=0).values()) == [connect.OPEN]


@pytest.mark.skipif(os.geteuid() != 0, reason="once there is a lab, only root can look for a ledger")
def test_the_operator_hears_in_words_that_a_question_got_no_answer() -> None:
    request = {"parts": [{"kind": "step", "key": "step:s", "unless": ["sh", "-c", "exit 124"]}]}
    done = subprocess.run(agent.ARGV, input=agent.encode_request(LOOK, request), capture_output=True, timeout=60)
    assert json.loads(done.stdout)["reason"].startswith("sh -c timed out twice")


# Decisions


def test_a_timeout_is_remembered_beside_a_worse_reading() -> None:
    late = reading_of(Probe("p", command(), lambda _: Reading(State.OK)), LATE)
    assert merge_readings((Reading(State.DOWN), late)).timed_out


def test_a_member_that_timed_out_may_lead_unless_another_one_does() -> None:
    late = until_role_left(A, "leader")
    assert late({A: SILENT, B: Reading(State.OK, "replica")}) == [A]
    assert late({A: SILENT, B: Reading(State.OK, "leader")}) == []
    assert late({A: Reading(State.DOWN), B: SILENT}) == []


def test_the_patcher_takes_unknown_neither_for_idle_nor_for_back() -> None:
    own, other = MemberHealth("store", "a", True, State.UNKNOWN), MemberHealth("store", "b", True, State.DOWN)
    assert objections_to_leave(ClusterHealth("a", [own, other])) == ["store@b: down"]
    assert objections_to_leave(ClusterHealth("a", [own, replace(other, state=State.OK)])) == []
    assert list_excused_members(ClusterHealth("a", [own, other]), Turn()) == ("store@b",)


@pytest.fixture
def lab(tmp_path: Path) -> Lab:
    lab = Lab(tmp_path)
    lab.roles(a="leader", b="replica", c="replica")
    lab.apply()
    return lab


def test_a_look_that_timed_out_makes_no_plan_stale(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    plan = lab.plan(spec(size=11))
    monkeypatch.setattr(lab.machines["b"], "_look", lambda _: [{"event": "failed", "reason": "it timed out twice"}])
    with pytest.raises(UnreachableError, match="b: it timed out twice\nthe plan could not be checked"):
        lab.apply(spec(size=11), plan)


def test_no_restart_is_planned_for_one_that_may_lead_unseen(lab: Lab) -> None:
    plan = lab.plan(spec(size=11))
    lab.machines["a"].probes["store@a/role"] = LATE
    with pytest.raises(UnreachableError, match="cannot tell whether store@a leads"):
        lab.apply(spec(size=11), plan)


def test_a_replica_that_hangs_changes_no_plan(lab: Lab) -> None:
    plan = lab.plan(spec(size=11))
    lab.machines["b"].probes["store@b/role"] = LATE
    assert lab.plan(spec(size=11)).fingerprint == plan.fingerprint
    assert asyncio.run(lab.cluster().status()).health == "degraded"


def test_who_decides_waits_longer_than_status(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    limits: list[float] = []
    observe = Machine._observe

    def noting(machine: Machine, request: Data) -> Any:
        limits.extend(each["timeout_s"] for each in request["probes"] if each["key"] == "store@a/role")
        return observe(machine, request)

    monkeypatch.setattr(Machine, "_observe", noting)
    asyncio.run(lab.cluster().status())
    asyncio.run(lab.cluster().observe((A,)))
    assert limits == [3.0, 3.0 * RETRY_TIMEOUT_FACTOR]


def test_a_member_whose_units_are_unknown_is_not_healthy(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    usual = lab.machines["a"]._survey

    def without_systemd(request: Data) -> list[Data]:
        return [each | {"answer": each["answer"] | {"units_error": "systemctl timed out"}} for each in usual(request)]

    monkeypatch.setattr(lab.machines["a"], "_survey", without_systemd)
    reading = dict(asyncio.run(lab.cluster().status()).members)[A]
    assert (reading.state, reading.role, reading.reason) == (State.UNKNOWN, "leader", "systemctl timed out")
