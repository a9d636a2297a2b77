"""Planning and converging, on machines made of dicts."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.apply import gate
from holdfast.core.apply.converge import split_by_interruption
from holdfast.core.cluster import StalePlanError
from holdfast.core.context import RunContext
from holdfast.core.contract.context import Context
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect, File, Part, Step
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design.design import make_design
from holdfast.core.errors import GateError, RunError
from holdfast.core.fleet import Fleet
from holdfast.core.plan.plan import Change, parse_saved_plan
from holdfast.state.history import past_runs
from tests.support.fake_cluster import Lab
from tests.support.toy_engines import TOYS, spec

WEB_WEIGHT = "file:/etc/systemd/system/web.service.d/cpu.conf"


@pytest.fixture
def lab(tmp_path: Path) -> Lab:
    return Lab(tmp_path)


def test_a_second_run_changes_nothing(lab: Lab) -> None:
    assert len(lab.plan().changes) == 3 * 7 + 3
    lab.apply()
    assert lab.plan().is_empty
    assert [run.result for run in past_runs(lab.file)] == ["done"]


def test_a_plan_leaves_no_trace(lab: Lab) -> None:
    lab.plan()
    assert not list(lab.file.parent.iterdir())


def test_nothing_interrupts_a_fresh_cluster(lab: Lab) -> None:
    assert {change.effect for change in lab.plan().changes} == {Effect.NONE}


def test_secrets_are_kept_private_and_never_planned_or_told(lab: Lab) -> None:
    lab.apply()
    vault = lab.file.parent / ".holdfast" / "vault.json"
    assert vault.stat().st_mode & 0o777 == 0o600
    secret = json.loads(vault.read_text())["store/admin"]
    assert f"password = {secret}" in lab.machines["a"].files["/etc/store.conf"]
    plan = lab.plan(spec(size=11))
    everything = json.dumps(plan.as_json()) + " ".join(lab.told)
    for run in (lab.file.parent / ".holdfast" / "runs").rglob("*.json*"):
        everything += run.read_text()
    assert secret not in everything
    assert "BEGIN PRIVATE KEY" not in everything


def test_a_changed_setting_shows_its_diff_and_effect(lab: Lab) -> None:
    lab.roles(a="replica", b="leader", c="replica")
    lab.apply()
    changes = {change.member.host: change for change in lab.plan(spec(size=11)).changes}
    assert "+size = 11" in changes["a"].diff
    assert changes["a"].effect is Effect.RESTART
    assert changes["b"].effect is Effect.FAILOVER
    assert not changes["a"].drift


@pytest.mark.slow
def test_a_running_cluster_is_changed_one_by_one_with_the_leader_last(lab: Lab) -> None:
    lab.roles(a="leader", b="replica", c="replica")
    lab.apply()
    lab.told.clear()
    # The toy's leader does not give its role away by itself: the switchover's gate must notice.
    with pytest.raises(GateError, match="store@a"):
        lab.apply(spec(size=11))
    order = [text for text in lab.told if text.startswith("changing")]
    assert order == ["changing store@b", "changing store@c", "changing store@a"]
    assert "switch " in lab.machines["a"].done
    assert lab.machines["b"].files["/etc/store.conf"].splitlines()[1] == "size = 11"
    assert lab.machines["a"].files["/etc/store.conf"].splitlines()[1] == "size = 10"
    lab.roles(a="replica", b="leader")
    lab.apply(spec(size=11))
    assert lab.plan(spec(size=11)).is_empty


@pytest.mark.slow
def test_clients_are_drained_around_a_restart(lab: Lab) -> None:
    lab.roles(a="leader", b="replica", c="replica")
    lab.apply()
    lab.machines["a"].done.clear()
    with pytest.raises(GateError):
        lab.apply(spec(size=11))
    drains = [text for text in lab.machines["a"].done if "drain" in text]
    assert drains == ["drain b", "undrain b", "drain c", "undrain c"]


@pytest.mark.slow
def test_a_member_that_stays_sick_stops_the_apply(lab: Lab) -> None:
    lab.roles(a="leader", b="replica", c="replica")
    lab.apply()
    lab.machines["b"].probes["store@b/role"] = {"exit_code": 1, "stdout": "", "stderr": "disk full"}
    lab.machines["b"].running.discard("store.service")
    with pytest.raises(GateError, match=r"store@b \(disk full\)"):
        lab.apply()
    assert past_runs(lab.file)[-1].result.startswith("failed: not healthy within 1 s")


@pytest.mark.slow
def test_a_sick_member_that_no_customer_needs_holds_nobody_up(lab: Lab) -> None:
    lab.toys = TOYS | {"store": replace(TOYS["store"], vital=False)}
    lab.machines["b"].probes["store@b/role"] = {"exit_code": 1, "stdout": "", "stderr": "no disk"}
    lab.apply()
    assert lab.plan().is_empty
    assert "continuing without store@b (no disk): no customer depends on it" in lab.told


def test_an_interrupted_apply_goes_on_where_it_stopped(lab: Lab) -> None:
    lab.machines["b"].fails_at = "unit:store.service"
    with pytest.raises(RunError, match=r"b: unit:store.service cannot be done"):
        lab.apply()
    lab.machines["b"].fails_at = ""
    left = {change.key for change in lab.plan().changes if change.member.name == "store@b"}
    assert left == {"unit:store.service", "step:seed", "file:/etc/systemd/system/store.service.d/cpu.conf"}
    lab.apply()
    assert lab.plan().is_empty


def test_an_owed_restart_is_made_good(lab: Lab) -> None:
    lab.apply()
    lab.machines["a"].ledger["owed"]["store.service"] = "restart"
    (change,) = lab.plan().changes
    assert (change.key, change.effect) == ("unit:store.service", Effect.RESTART)
    assert "left over from an interrupted apply" in change.description


def test_drift_is_told_from_design_changes(lab: Lab) -> None:
    lab.apply()
    lab.machines["a"].files["/etc/web.conf"] += "# by hand\n"
    (change,) = lab.plan().changes
    assert change.drift
    assert "-# by hand" in change.diff


def test_what_the_design_gave_up_is_removed(lab: Lab) -> None:
    lab.apply(spec(edge=("a", "b")))
    gone = {change.key: change.action for change in lab.plan(spec(edge=("a",))).changes}
    assert gone == {"file:/etc/web.conf": "-", WEB_WEIGHT: "-", "unit:web.service": "-"}
    lab.apply(spec(edge=("a",)))
    assert "/etc/web.conf" not in lab.machines["b"].files
    assert "web.service" not in lab.machines["b"].running
    assert lab.plan(spec(edge=("a",))).is_empty


def test_a_given_up_file_that_was_changed_by_hand_is_left_alone(lab: Lab) -> None:
    lab.apply(spec(edge=("a", "b")))
    lab.machines["b"].files["/etc/web.conf"] = "precious"
    plan = lab.plan(spec(edge=("a",)))
    assert [change.key for change in plan.changes] == [WEB_WEIGHT, "unit:web.service"]
    assert "b: /etc/web.conf is no longer in the design but was changed by hand" in plan.notes[0]
    lab.apply(spec(edge=("a",)))
    assert lab.machines["b"].files["/etc/web.conf"] == "precious"


def test_a_stale_plan_is_refused_with_what_changed(lab: Lab) -> None:
    lab.machines["c"].packages.add("store")
    old = parse_saved_plan(json.loads(json.dumps(lab.plan().as_json())))
    lab.machines["c"].packages.remove("store")
    with pytest.raises(StalePlanError, match=r"new: \+ store@c package store"):
        lab.apply(plan=old)
    assert not lab.machines["a"].files


def test_a_change_that_was_made_by_hand_meanwhile_makes_a_plan_stale(lab: Lab) -> None:
    lab.apply()
    wanted = lab.machines["a"].files.pop("/etc/web.conf")
    old = parse_saved_plan(json.loads(json.dumps(lab.plan().as_json())))
    lab.machines["a"].files["/etc/web.conf"] = wanted
    with pytest.raises(StalePlanError, match=r"no longer needed: \+ web@a file /etc/web.conf"):
        lab.apply(plan=old)


def test_a_package_that_a_build_has_installed_leaves_the_plan_valid(lab: Lab) -> None:
    old = parse_saved_plan(json.loads(json.dumps(lab.plan().as_json())))
    lab.machines["c"].packages.add("store")
    lab.apply(plan=old)
    assert lab.plan().is_empty


def test_another_vault_is_refused(lab: Lab) -> None:
    lab.apply()
    (lab.file.parent / ".holdfast" / "vault.json").unlink()
    with pytest.raises(RunError, match="set up with other secrets"):
        lab.plan()


def test_a_machine_that_is_down_is_named_and_nothing_is_changed(lab: Lab) -> None:
    lab.down.add("c")
    plan = lab.plan()
    assert plan.unreachable == {"c": "c: no answer"}
    with pytest.raises(RunError, match="c: no answer; nothing was changed"):
        lab.apply(plan=plan)
    assert not lab.machines["a"].files


def test_harmless_things_are_done_together_and_the_leader_is_touched_last(tmp_path: Path) -> None:
    lab = Lab(tmp_path)
    design = make_design(spec(), TOYS)
    a, b, c = members = design.members_of("store")
    fresh = {member: tuple(each for each in lab.plan().changes if each.member == member) for member in members}
    nothing = {member: Reading(State.UNKNOWN) for member in members}
    assert split_by_interruption(design, members, fresh, nothing) == ((a, b, c), ())
    restart = {member: (Change(member, "file:/x", "~", Effect.RESTART, "x"),) for member in members}
    led = {a: Reading(State.OK, "leader"), b: Reading(State.OK, "replica"), c: Reading(State.DOWN)}
    assert split_by_interruption(design, members, restart, led) == ((c,), (b, a))


def test_a_change_that_brings_another_about_is_followed_to_its_end(lab: Lab) -> None:
    """As when a parameter is written together, and then every member waits for its own restart."""
    lab.roles(a="replica", b="replica", c="replica")
    lab.apply()
    for machine in lab.machines.values():
        machine.others.discard("step:seed")
        machine.owes_after["step:seed"] = "store.service"
        machine.waits_while_owed[f"store@{machine.name}/role"] = "waits for a restart"
    lab.told.clear()
    lab.apply()
    order = [text for text in lab.told if text.startswith("changing")]
    assert order == ["changing store@a, store@b, store@c", "changing store@a", "changing store@b", "changing store@c"]
    assert lab.plan().is_empty


def test_a_member_that_was_done_along_with_another_is_not_interrupted(lab: Lab) -> None:
    """As a leader that had to restart before its replicas could: it keeps its lead."""
    lab.roles(a="leader", b="replica", c="replica")
    lab.apply()
    owed = {"store.service": "restart"}
    for machine in lab.machines.values():
        machine.ledger["owed"] = owed
    lab.told.clear()
    lab.apply()
    assert [text for text in lab.told if text.startswith("changing")] == ["changing store@b"]
    assert "switch " not in lab.machines["a"].done
    assert lab.plan().is_empty


@pytest.mark.slow
def test_a_sick_member_keeps_the_others_from_being_interrupted(lab: Lab) -> None:
    lab.roles(a="leader", b="replica", c="replica")
    lab.apply()
    lab.machines["b"].probes["store@b/role"] = {"exit_code": 1, "stdout": "", "stderr": "broken"}
    lab.machines["b"].running.discard("store.service")
    lab.told.clear()
    with pytest.raises(GateError, match="broken"):
        lab.apply(spec(size=11))
    assert [text for text in lab.told if text.startswith("changing")] == ["changing store@b"]


@pytest.mark.slow
def test_a_standby_is_interrupted_when_the_one_before_is_a_standby_again_and_not_sooner(lab: Lab) -> None:
    lab.roles(a="leader", b="standby", c="standby")
    lab.apply()
    lab.told.clear()
    back = {"store@b/role": {"exit_code": 0, "stdout": "replica", "stderr": ""}}
    lab.machines["b"].probes_after = {"unit:store.service": back}
    with pytest.raises(GateError, match=r"store@b \(its role is replica\)"):
        lab.apply(spec(size=11))
    assert [text for text in lab.told if text.startswith("changing")] == ["changing store@b"]
    lab.roles(b="standby")
    # The toy's leader keeps its role: that is where it ends now.
    with pytest.raises(GateError, match=r"store@a \(its role is leader\)"):
        lab.apply(spec(size=11))
    assert "changing store@c" in lab.told


def with_steps(lab: Lab) -> Lab:
    """The store as an engine whose members share settings, some of which need a restart."""
    steps = (
        Step("share", ("share", "/etc/store.conf"), ("shared",)),
        Step("restart", ("restart", "/etc/store.conf"), ("current",), Effect.RESTART),
        Step("seed", ("seed",), ("seeded",)),
    )

    def build(context: Context) -> tuple[Part, ...]:
        parts = (part for part in TOYS["store"].build(context) if not isinstance(part, Step))
        return (*(replace(part, effect=Effect.NONE) if isinstance(part, File) else part for part in parts), *steps)

    lab.toys = TOYS | {"store": replace(TOYS["store"], build=build)}
    lab.roles(a="replica", b="replica", c="replica")
    lab.apply()
    for machine in lab.machines.values():
        machine.done.clear()
    lab.told.clear()
    return lab


def test_a_step_that_reads_a_changed_file_is_planned_with_its_own_effect(lab: Lab) -> None:
    with_steps(lab).roles(b="leader")
    assert lab.plan().is_empty
    changes = [change for change in lab.plan(spec(size=11)).changes if change.key.startswith("step:")]
    found = {(change.member.host, change.key): change.effect for change in changes}
    assert found == {
        **{(host, "step:share"): Effect.NONE for host in "abc"},
        **{(host, "step:restart"): Effect.FAILOVER if host == "b" else Effect.RESTART for host in "abc"},
    }
    assert all("its input /etc/store.conf changes" in change.description for change in changes)


def test_a_restart_never_overtakes_the_step_before_it_and_may_need_no_more(lab: Lab) -> None:
    """As when a setting that keeps a server from starting waits for a restart, and the file has been put right."""
    with_steps(lab)
    for machine in lab.machines.values():
        machine.others -= {"step:share", "step:restart"}
        machine.makes_needless = {"step:share": "step:restart"}
    lab.apply(spec(size=11))
    assert [text for text in lab.told if text.startswith("changing")] == ["changing store@a, store@b, store@c"]
    done = [key for key in lab.machines["a"].done if key != "unit:store.service"]
    assert done == ["file:/etc/store.conf", "step:share"]


def test_a_restart_that_is_still_due_is_made_one_by_one(lab: Lab) -> None:
    with_steps(lab)
    for machine in lab.machines.values():
        machine.others -= {"step:share", "step:restart"}
    lab.apply(spec(size=11))
    order = [text for text in lab.told if text.startswith("changing")]
    assert order == ["changing store@a, store@b, store@c", "changing store@a", "changing store@b", "changing store@c"]


def test_no_step_begins_before_every_host_has_accepted_its_files(lab: Lab) -> None:
    with_steps(lab)
    for machine in lab.machines.values():
        machine.others.discard("step:share")
    lab.machines["c"].fails_at = "file:/etc/store.conf"
    with pytest.raises(RunError, match=r"c: file:/etc/store.conf cannot be done"):
        lab.apply(spec(size=11))
    assert not [key for machine in lab.machines.values() for key in machine.done if key.startswith("step:")]


@pytest.mark.slow
def test_a_probe_that_only_timed_out_is_no_licence_to_change_members_together(lab: Lab) -> None:
    lab.roles(a="replica", b="replica", c="leader")
    lab.apply()
    for machine in (lab.machines["a"], lab.machines["b"]):
        late = {"exit_code": 124, "stdout": "", "stderr": "timed out after 3 s"}
        machine.probes[f"store@{machine.name}/role"] = late
    status = asyncio.run(lab.cluster().status())
    states = [reading.state for member, reading in status.members if member.component == "store"]
    assert states == [State.UNKNOWN, State.UNKNOWN, State.OK]
    lab.told.clear()
    with pytest.raises(GateError, match=r"store@a \(the probe 'role' timed out"):
        lab.apply(spec(size=11))
    assert [text for text in lab.told if text.startswith("changing")] == ["changing store@a"]


def test_members_of_a_host_that_is_left_out_are_unknown_and_not_missing(lab: Lab) -> None:
    cluster = replace(lab.cluster(), excluded_hosts=frozenset("c"))
    members = cluster.design.members_of("store")
    seen = asyncio.run(cluster.observe(members))
    assert {member.host: reading.state for member, reading in seen.items()}["c"] is State.UNKNOWN
    assert set(seen) == set(members)


@pytest.mark.parametrize("lasting", [True, False])
def test_a_gate_is_patient_while_a_member_gets_all_of_its_data(
    lab: Lab, lasting: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    member = Member("store", "a")
    copying = [Reading(State.STARTING, reason="it is copied", is_full_copy=lasting)] * 6
    answers = iter([*copying, Reading(State.OK)])

    async def observed(*_: object) -> dict[Member, Reading]:
        return {member: next(answers)}

    monkeypatch.setattr(gate, "observe_members", observed)
    monkeypatch.setattr(gate, "PAUSE_S", 0.05)
    ctx = RunContext(make_design(spec(), TOYS), Fleet({}, {}), {}, "", Path, lab.cluster().on_event, 0.15)
    if lasting:
        assert asyncio.run(gate.wait_for(ctx, [member]))[member].state is State.OK
    else:
        with pytest.raises(GateError, match="it is copied"):
            asyncio.run(gate.wait_for(ctx, [member]))
