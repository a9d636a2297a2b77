"""An application with `single: true`: its units, its readings, and the guard's decisions."""

import json
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, Unit
from holdfast.core.contract.probes import Reading, State, reading_of
from holdfast.engines.app.service import instance
from holdfast.engines.app.service.guard_base import GuardSettings, InstanceSettings
from holdfast.engines.app.service.instance import Handover, InstancePolicy, LockPolicy
from holdfast.host import records
from holdfast.host.dcs import DcsError
from tests.support.cluster_files import build_design, cluster_file

LAYERS = """\
  edge: {vip: 10.5.0.100},
  app: {source: shop, command: python3 -m shop, files: [data], single: true, workers: {mail: {command: mail}}},
  uploads: {kind: files}
"""
TEXT = cluster_file(LAYERS)
MEMBER = Member("app", "a")
STATUS = {"host": "a", "here": True, "units": [], "jobs": {}, "guard": "active", "gave_up": False}
HEALTHY = {"status": 200, "headers": {}, "body": ""}


def file_contents() -> dict[str, str]:
    parts = build_design(TEXT).parts[MEMBER]
    return {Path(part.path).name: part.content for part in parts if isinstance(part, File)}


def test_only_the_guard_starts_the_web_server_and_the_workers() -> None:
    units = {part.name for part in build_design(TEXT).parts[MEMBER] if isinstance(part, Unit)}
    assert units == {"app.service", "app-single.service", "app-sqlite.timer", "app-stray-data.timer"}
    contents = file_contents()
    assert "shop" not in contents["app.service"].partition("ExecStart=")[2].splitlines()[0]
    assert "[Install]" not in contents["app-instance.service"]
    settings = records.parse(GuardSettings, contents["settings.json"])
    assert settings.units == ["app-instance.service", "app-worker-mail.service"]
    assert settings.instance
    assert f"ConditionPathExists={settings.instance.permit_file}\n" in contents["app-instance.service"]


def test_only_a_single_application_has_a_leader() -> None:
    assert build_design(TEXT).components["app"].leading.switchover
    assert not build_design(TEXT.replace("single: true", "single: false")).components["app"].leading.roles


def read(**changes: object) -> Reading:
    design = build_design(TEXT)
    probe, *_reports = design.components["app"].probes(design.contexts[MEMBER])
    return reading_of(probe, STATUS | changes)


@pytest.mark.parametrize(
    ("changes", "state", "role"),
    [
        ({"health": HEALTHY}, State.OK, "instance"),
        ({"health": {"error": "nothing listens"}}, State.DOWN, "instance"),
        ({"here": False, "host": "b"}, State.OK, "standby"),
        ({"here": False, "host": ""}, State.STARTING, ""),
        ({"here": False, "host": "b", "guard": "activating"}, State.DEGRADED, ""),
    ],
)
def test_readings(changes: dict[str, object], state: State, role: str) -> None:
    assert (read(**changes).state, read(**changes).role) == (state, role)


def test_a_move_is_done_once_the_instance_answers_elsewhere() -> None:
    design, other = build_design(TEXT), Member("app", "b")
    make_task = design.components["app"].leading.switchover
    assert make_task
    pending = make_task(design.contexts[MEMBER], "").pending
    standby, running = read(here=False, host="b"), read(health=HEALTHY)
    assert tuple(pending({MEMBER: running, other: standby})) == (MEMBER,)
    assert tuple(pending({MEMBER: read(here=False, host=""), other: read(here=False, host="")})) == (MEMBER,)
    assert tuple(pending({MEMBER: standby, other: read(health={"error": "nothing listens"})})) == (other,)
    assert not tuple(pending({MEMBER: standby, other: running}))


class Notes(dict[str, str]):
    """Stands in for the notes of a lock in the dcs."""

    def read(self, name: str) -> str:
        return self.get(name, "")

    def write(self, name: str, text: str) -> None:
        self[name] = text


def make_policy(host: str, notes: Any, folder: Path) -> InstancePolicy:
    settings = InstanceSettings("i", "g", "f", "t", str(folder / "permit"), str(folder / "failed"))
    return InstancePolicy(notes, host, settings)


@pytest.mark.parametrize(
    ("handover", "takers"), [(Handover(), "abc"), (Handover("a"), "bc"), (Handover("a", "c"), "c")]
)
def test_the_successor_goes_first_but_cannot_block_the_others(
    handover: Handover, takers: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    notes = Notes(handover=json.dumps(handover._asdict()))
    policies = {host: make_policy(host, notes, tmp_path) for host in "abc"}
    assert "".join(host for host, policy in policies.items() if policy.may_take()) == takers
    monkeypatch.setattr(instance, "SUCCESSOR_GRACE_S", 0.0)
    assert all(policy.may_take() for policy in policies.values())


def test_nobody_starts_at_once_after_the_dcs_has_lost_its_data(tmp_path: Path) -> None:
    assert not make_policy("a", Notes(), tmp_path).may_take()
    assert instance.SUCCESSOR_GRACE_S > instance.DEADLINE_S


def test_a_worker_waits_for_a_whole_lease_if_the_dcs_has_lost_its_data(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr(instance, "time", clock)
    notes: Any = Notes()
    policy = LockPolicy(notes)
    assert not policy.may_take()
    clock.monotonic = lambda: policy.lease_s - 0.1
    assert not policy.may_take()
    clock.monotonic = lambda: policy.lease_s
    assert policy.may_take()
    policy.prepare()
    assert LockPolicy(notes).may_take(), "an ordinary failover does not wait"
    notes.clear()
    assert not policy.may_take()


def test_the_time_without_a_dcs_does_not_count_as_waiting(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr(instance, "time", clock)
    policy = make_policy("a", Mock(read=Mock(side_effect=["", "", DcsError("no quorum"), "", ""])), tmp_path)
    assert not policy.may_take()
    with pytest.raises(DcsError):
        policy.may_take()
    clock.monotonic = lambda: 60.0
    assert not policy.may_take()


def test_a_late_renewal_does_not_open_the_fence_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    deadlines: list[int] = []
    monkeypatch.setattr("holdfast.host.commands.output", lambda argv, _: deadlines.append(int(argv[2][9:])))
    policy = make_policy("a", Notes(), tmp_path)
    policy.permit_start(time.monotonic() - instance.DEADLINE_S)
    assert "too late" in policy.extend(time.monotonic())
    (deadline,) = deadlines
    assert deadline <= time.time()
