"""Rotating a cluster's secrets. Each phase is a design, applied like any other; the vault knows which one is due."""

from collections.abc import Callable, Iterator
from dataclasses import replace

from holdfast.design.design import Design, make_design
from holdfast.model.event import Event
from holdfast.model.parts import Effect, File, values_in
from holdfast.model.rotation import Phase
from holdfast.runner import authority
from holdfast.runner.cluster import Cluster
from holdfast.runner.context import RunContext
from holdfast.runner.gate import wait_for
from holdfast.runner.operation import Operation
from holdfast.runner.plan import Plan
from holdfast.runner.releases import Releases

COMMAND = "rotate"
AIMS = {
    Phase.ACCEPT: "phase 1 of 3: servers accept the new passwords and CAs beside the old ones",
    Phase.SWITCH: "phase 2 of 3: everything uses the new passwords and certificates",
    Phase.REVOKE: "phase 3 of 3: servers refuse the old passwords and certificates",
}


async def rotate(cluster: Cluster, rest: Plan, cluster_for: Callable[[Design], Cluster]) -> None:
    """Go through all phases that are left. ``rest``: what the servers lack of the present one.

    ``cluster_for`` gives the same cluster, with the same vault, at another design.

    The servers keep the vault of a phase before any of them changes, so any operator can continue after a cut.
    Raises what `Cluster.carry_out` does.
    """
    vault = cluster.vault
    if not rest.empty:
        cluster.tell(Event(AIMS[vault.phase]))
        await cluster.apply(rest, COMMAND)
    while vault.phase is not Phase.REVOKE:
        # Members are restarted, and a quorum cannot spare a second one.
        await _wait_until_healthy(cluster)
        vault.advance(cluster.design, authority.now())
        cluster = cluster_for(in_phase(cluster.design, vault.phase))
        cluster.tell(Event(AIMS[vault.phase]))
        await cluster.apply(await cluster.plan(), COMMAND)
    await _wait_until_healthy(cluster)
    vault.advance(cluster.design, authority.now())
    await cluster.carry_out(Operation(COMMAND, ()))


async def _wait_until_healthy(cluster: Cluster) -> None:
    design, packed = cluster.design, Releases.beside(cluster.file).packed
    async with cluster.undisturbed(COMMAND) as fleet:
        ctx = RunContext(design, fleet, {}, cluster.vault.id, packed, cluster.tell, cluster.gate_timeout_s)
        await wait_for(ctx, (each for each in design.members if not design.components[each.component].system))


def in_phase(design: Design, phase: Phase) -> Design:
    """Return the design of the same cluster in a phase of a rotation."""
    return make_design(replace(design.spec, rotation=phase))


def restarts(design: Design) -> dict[Phase, tuple[str, ...]]:
    """Return the components whose members restart, for each phase that is left."""
    designs = {phase: in_phase(design, phase) for phase in Phase}
    trusted = {f"{each.authority}.crt" for each in design.certificates()}
    shown = {f"{each.name}.key" for each in design.certificates()}
    shown |= {each.name for each in design.secrets() if each.rotates}
    found = {
        phase.following: _restarted(before, designs[phase.following], shown if phase is Phase.ACCEPT else trusted)
        for phase, before in designs.items()
    }
    phases = list(Phase)
    return {phase: found[phase] for phase in phases[phases.index(design.spec.rotation) :] if phase in AIMS}


def _restarted(before: Design, after: Design, changed_values: set[str]) -> tuple[str, ...]:
    found = {
        member.component
        for member, parts in after.parts.items()
        for part in parts
        if isinstance(part, File) and part.effect is Effect.RESTART
        if part not in before.parts[member] or values_in(part.content) & changed_values
    }
    return tuple(sorted(found))


def left_alone(cluster: Cluster) -> Iterator[tuple[str, str]]:
    """Yield each secret that a rotation does not replace, with the reason and what to do instead."""
    for each in cluster.design.secrets():
        if each.kept:
            yield each.name, each.kept
        elif each.file:
            yield each.file, "it is your own file. If it holds a secret, put a new one in, then holdfast apply"
    for layer, names in cluster.design.spec.given.items():
        for name in names:
            yield name, f"you gave it. Get a new one, then holdfast secret set {name} --app {layer}"
    for name in cluster.vault.unused(cluster.design):
        yield name, "nothing uses it now. If its layer comes back, rotate again"
