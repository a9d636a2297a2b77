"""Rebuild a member by replacing its data with a copy from the other members."""

from collections.abc import Mapping
from dataclasses import replace

from holdfast.common.errors import UsageError
from holdfast.core.apply.gate import is_leader, refuse_unknown_leader
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.task import Task
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.core.contract.warnings import Code
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.operation import Operation


def find_member(design: Design, layer: str, host: str) -> Member:
    """Return the member of a layer on a host. Raises UsageError if there is none that can be rebuilt."""
    layers = [
        name for name in design.spec.layers if design.components[design.member_name_for(name)].membership.rebuild
    ]
    if layer not in layers:
        raise UsageError(
            f"layer {layer} has no members that can be rebuilt; the layers that do: {', '.join(layers) or 'none'}"
        )
    members = {member.host: member for member in members_with_data(design, design.member_name_for(layer))}
    if host not in members:
        raise UsageError(f"layer {layer} keeps no data on {host}, only on {', '.join(members)}")
    return members[host]


def members_with_data(design: Design, component: str) -> list[Member]:
    """Return the members of a component that keep a copy of its data. Arbitrators and clients keep none."""
    membership = design.components[component].membership
    assert membership.rebuild is not None
    contexts = (design.contexts[member] for member in design.members_of(component))
    return [
        context.member for context in contexts if membership.data_folders(context) and membership.rebuild(context)
    ]


def plan_rebuild(design: Design, member: Member, readings: Mapping[Member, Reading]) -> Operation:
    """Return the steps that replace a member's data with a copy from the others. A leader switches over first.

    ``readings`` has the observed health of each member, and must cover all members of the component. Raises RunError
    if no other member has a healthy copy, and UnreachableError if the leader is unknown.
    """
    engine, context = design.components[member.component], design.contexts[member]
    assert engine.membership.rebuild is not None
    site = design.at(context.host.site)
    others = {other: readings[other] for other in site.members_of(member.component) if other != member}
    refuse_unknown_leader({member: readings[member], **others}, engine.leading.roles)

    donors = [other for other in members_with_data(site, member.component) if other != member]
    if not any(_has_healthy_copy(readings[donor]) for donor in donors):
        raise _make_refusal(member, "no other member has a healthy copy of the data")
    for donor in donors:
        # Some engines can copy only from their leader, so a healthy replica does not make up for a corrupt leader.
        if is_leader(design, donor, readings) and Code.DATA_CORRUPT in readings[donor].warnings:
            raise _make_refusal(member, f"the leader {donor.name} is corrupt, and must be rebuilt first")
    steps = []
    if is_leader(design, member, readings) and engine.leading.switchover:
        # An empty host name lets the engine choose the new leader.
        steps.append(engine.leading.switchover(context, ""))
    elif reason := engine.leading.irreplaceable_reason(others):
        raise _make_refusal(member, reason)

    copy_task = Task(
        member,
        engine.membership.rebuild(context),
        description=f"rebuild {member.name} from the other members",
        reason="its current data is moved to quarantine on that host, if the disk can hold both copies",
        interruption="nothing, but the cluster has one less copy of the data until the rebuild is done",
        pending=lambda new_readings: [] if _has_healthy_copy(new_readings[member]) else [member],
        timeout_s=DATA_TIMEOUT_S,
        always_runs=True,
    )
    # If a copy is already in progress, do not start another: replace the command with a no-op, and only wait.
    if readings[member].is_full_copy and Code.DATA_CORRUPT not in readings[member].warnings:
        explanation = "it is already receiving a full copy; if it needs another one afterwards, run the command again"
        copy_task = replace(copy_task, argv=("true",), description=f"wait for {member.name}", reason=explanation)
    return Operation(f"replace {member.host} --layer {context.layer.name}", (*steps, copy_task))


def _has_healthy_copy(reading: Reading) -> bool:
    return reading.state is State.OK and Code.DATA_CORRUPT not in reading.warnings


def _make_refusal(member: Member, reason: str) -> RunError:
    return RunError(
        f"{member.name} cannot be rebuilt now: {reason}. Nothing was changed.\n"
        "Repair the other members first (see holdfast status), or use holdfast restore"
    )
