"""A broken application does not stop an apply for the others."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.config.parse import parse
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.apply.applications import select_followers
from holdfast.core.contract.component import Component
from holdfast.core.contract.context import Context, Declaration, Need, Offer
from holdfast.core.contract.kinds import PageTerms
from holdfast.core.contract.parts import Effect, File, Part, Unit
from holdfast.core.contract.probes import Probe, Reading, State, command
from holdfast.core.design.design import make_design
from holdfast.core.errors import RunError
from holdfast.core.status.log_excerpts import JournalLine, failure_line
from tests.support.fake_cluster import Lab
from tests.support.fake_wire import FakeWire
from tests.support.toy_engines import TOYS, StoreOptions, read_store, spec

pytestmark = pytest.mark.slow


def build(context: Context) -> tuple[Part, ...]:
    assert isinstance(context.options, StoreOptions)
    name, version = context.layer.name, context.options.size
    file = File(f"/etc/{name}", str(version), unit=f"app-{name}.service", effect=Effect.RESTART)
    return file, Unit(file.unit), Unit(f"{name}-worker-{version}.service")


def declare(_spec: Spec, layer: Layer, _host: Host) -> Declaration:
    return Declaration(
        offers=(Offer(PageTerms(), 3000),) if layer.name == "git" else (),
        needs=(Need("page"),) if layer.name == "ci" else (),
    )


APP = Component(
    name="app",
    kind="app",
    allows_several_layers=True,
    options=StoreOptions,
    declare=declare,
    build=build,
    probes=lambda _context: (Probe("health", command("health"), read_store),),
)


def company(version: int, names: tuple[str, ...] = ("ci", "git", "wiki")) -> Spec:
    layers = {name: Layer(name, "app", "app", ("a", "b", "c"), StoreOptions(size=version)) for name in names}
    return replace(spec(), layers={**spec().layers, **layers})


def versions(lab: Lab, name: str) -> str:
    return "".join(machine.files[f"/etc/{name}"] for machine in lab.machines.values())


def fail_to_apply(lab: Lab, wanted: Spec, verb: str = "apply") -> str:
    cluster = lab.cluster(wanted, gate_timeout_s=0.05)
    with pytest.raises(RunError) as raised:
        asyncio.run(cluster.apply(asyncio.run(cluster.plan()), verb))
    return str(raised.value)


@pytest.fixture
def lab(tmp_path: Path) -> Lab:
    """Four applications at version 1. The next change breaks git, which ci needs."""
    lab = Lab(tmp_path)
    lab.toys = TOYS | {"app": APP}
    lab.apply(company(1, ("ci", "git", "old", "wiki")))
    for host, machine in lab.machines.items():
        sick = {"exit_code": 1, "stdout": "", "stderr": "no database"}
        machine.probes_after["file:/etc/git"] = {f"git@{host}/health": sick}
    return lab


def test_the_others_are_finished_and_the_next_apply_does_the_rest(lab: Lab) -> None:
    message = fail_to_apply(lab, company(2))
    assert [versions(lab, name) for name in ("git", "ci", "wiki")] == ["211", "111", "222"]
    assert "git@a (no database)" in message.splitlines()[0]
    assert (
        "up to date: wiki\nleft undone: the remaining changes of git; ci, which needs git; "
        "removing the obsolete files and units of old\n"
    ) in message
    plan = lab.plan(company(2))
    assert {change.member.component for change in plan.changes} == {"ci", "git", "old"}
    assert plan.unfinished
    assert lab.machines["b"].ledger["design"] != plan.digest
    assert "git-worker-1.service" in lab.machines["b"].running
    for machine in lab.machines.values():
        machine.probes_after = {"file:/etc/git": {"git@a/health": {"exit_code": 0, "stdout": "", "stderr": ""}}}
    lab.apply(company(3))
    assert lab.plan(company(3)).is_empty


def test_a_repeated_apply_breaks_no_second_member(lab: Lab) -> None:
    fail_to_apply(lab, company(2))
    fail_to_apply(lab, company(2))
    assert versions(lab, "git") == "211"


def test_every_failure_is_reported(lab: Lab) -> None:
    lab.machines["b"].fails_at = "file:/etc/wiki"
    message = fail_to_apply(lab, company(2))
    assert message.startswith("git failed: ")
    assert "wiki failed: b: file:/etc/wiki cannot be done" in message


def test_a_failed_engine_stops_all_applications(lab: Lab) -> None:
    lab.machines["a"].running.remove("web.service")
    lab.machines["a"].fails_at = "unit:web.service"
    fail_to_apply(lab, company(2))
    assert versions(lab, "git") == versions(lab, "wiki") == "111"


def test_a_lost_connection_stops_the_others(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FakeWire, "is_lost", lambda _wire: True)
    assert "wiki, because a connection was lost" in fail_to_apply(lab, company(2))
    assert versions(lab, "wiki") == "111"


@pytest.mark.parametrize("verb", ["release", "rotate"])
def test_other_commands_stop_at_the_first_failure(lab: Lab, verb: str) -> None:
    fail_to_apply(lab, company(2), verb)
    assert (versions(lab, "git"), versions(lab, "wiki")) == ("211", "111")


def test_the_plan_says_what_a_removed_application_leaves(lab: Lab) -> None:
    (note,) = lab.plan(company(2)).notes
    assert note.startswith("application old is removed. To export it")


def test_a_warning_of_the_container_monitor_is_not_the_cause() -> None:
    cause = JournalLine(1, "git", "dial tcp 127.0.0.1:5432: connect: connection refused")
    noise = JournalLine(2, "git", "conmon 5f1c <nwarn>: Failed to add inotify watch for /sys/fs/cgroup/memory.events")
    assert failure_line([cause, noise]) == cause.text


@pytest.mark.parametrize(
    ("options", "state", "hosts"),
    [
        ("volumes: {/data: shared}", State.DOWN, ["b", "c"]),
        ("volumes: {/data: shared}", State.OK, []),
        ("volumes: {/data: local}", State.DOWN, []),
        ("volumes: {/data: shared}, single: true", State.DOWN, []),
    ],
)
def test_one_container_fills_a_shared_volume(options: str, state: State, hosts: list[str]) -> None:
    files = ", files: {}" if "shared" in options else ""
    layers = f"{{app: {{image: 'registry.example.org/blog:1', {options}}}{files}}}"
    text = f"name: blog\nhosts: {{a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}}\nlayers: {layers}\n"
    design = make_design(parse(text, "cluster.yaml", lambda _path, _layer: "0" * 64))
    members = design.members_of("app")
    followers = select_followers(design, members, {members[0]: Reading(state)})
    assert sorted(member.host for member in followers) == hosts
