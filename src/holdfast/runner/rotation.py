"""Rotate a cluster's secrets.

Each phase of a rotation has a design of its own, which is applied like any other. The vault records the phase.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import pairwise

from holdfast.design.design import Design, make_design
from holdfast.model.event import Event
from holdfast.model.parts import Effect, File, values_in
from holdfast.model.rotation import Phase
from holdfast.runner import authority
from holdfast.runner.cluster import Cluster
from holdfast.runner.gate import wait_for
from holdfast.runner.operation import Operation
from holdfast.runner.plan import Plan

COMMAND = "rotate"
PHASE_DESCRIPTIONS = {
    Phase.ACCEPT: "phase 1 of 3: servers accept the new passwords and CAs as well as the old ones",
    Phase.SWITCH: "phase 2 of 3: everything uses the new passwords and certificates",
    Phase.REVOKE: "phase 3 of 3: servers refuse the old passwords and certificates",
}


async def rotate(cluster: Cluster, remaining_plan: Plan, cluster_for: Callable[[Design], Cluster]) -> None:
    """Run all remaining phases, beginning with ``remaining_plan``, the unapplied changes of the current phase.

    ``cluster_for`` returns the same cluster, with the same vault, for another design. In each phase, the vault
    is copied to the servers before any server is changed, so any operator can continue after an interruption.

    Raises the same errors as `Cluster.carry_out`.
    """
    vault = cluster.vault
    if not remaining_plan.is_empty:
        cluster.on_event(Event(PHASE_DESCRIPTIONS[vault.phase]))
        await cluster.apply(remaining_plan, COMMAND)
    while vault.phase is not Phase.REVOKE:
        # The next phase restarts members. If one is already down, restarting another would lose the quorum.
        await _wait_until_healthy(cluster)
        vault.advance_rotation(cluster.design, authority.now())
        cluster = cluster_for(design_in_phase(cluster.design, vault.phase))
        cluster.on_event(Event(PHASE_DESCRIPTIONS[vault.phase]))
        await cluster.apply(await cluster.plan(), COMMAND)
    await _wait_until_healthy(cluster)
    vault.advance_rotation(cluster.design, authority.now())
    # The operation has no steps. It only saves the vault, which now shows no rotation, and copies it to the servers.
    await cluster.carry_out(Operation(COMMAND, ()))


async def _wait_until_healthy(cluster: Cluster) -> None:
    design = cluster.design
    async with cluster.hold_lock(COMMAND) as fleet:
        ctx = cluster.make_context(fleet)
        await wait_for(ctx, (member for member in design.members if not design.components[member.component].system))


def design_in_phase(design: Design, phase: Phase) -> Design:
    """Return the design of the same cluster in a phase of a rotation."""
    return make_design(replace(design.spec, rotation=phase))


def list_restarts_by_phase(design: Design) -> dict[Phase, tuple[str, ...]]:
    """Return, for each remaining phase of a rotation, the components whose members restart in that phase."""
    designs = {phase: design_in_phase(design, phase) for phase in Phase}
    ca_names = {f"{certificate.authority}.crt" for certificate in design.certificates()}
    credential_names = {f"{certificate.name}.key" for certificate in design.certificates()}
    credential_names |= {secret.name for secret in design.secrets() if secret.rotates}
    restarts_by_phase, phases = {}, list(Phase)
    for previous_phase, phase in pairwise(phases):
        if phases.index(phase) >= phases.index(design.spec.rotation):
            changed_value_names = credential_names if phase is Phase.SWITCH else ca_names
            restarts_by_phase[phase] = _find_restarted_components(
                designs[previous_phase], designs[phase], changed_value_names
            )
    return restarts_by_phase


def _find_restarted_components(before: Design, after: Design, changed_value_names: set[str]) -> tuple[str, ...]:
    """Return the components that must restart because one of their files, or a secret in it, changes."""
    components = {
        member.component
        for member, parts in after.parts.items()
        for part in parts
        if isinstance(part, File) and part.effect is Effect.RESTART
        if part not in before.parts[member] or values_in(part.content) & changed_value_names
    }
    return tuple(sorted(components))


def list_unrotated_secrets(cluster: Cluster) -> Iterator[tuple[str, str]]:
    """Yield (name, explanation) for each secret that a rotation does not replace."""
    for secret in cluster.design.secrets():
        if secret.no_rotation_reason:
            yield secret.name, secret.no_rotation_reason
        elif secret.file:
            yield (
                secret.file,
                "you supplied this file. If it holds a secret, change the secret and run holdfast apply",
            )
    for layer, names in cluster.design.spec.secret_variables.items():
        for name in names:
            yield name, f"you supplied it. Get a new value, then run holdfast secret set {name} --app {layer}"
    for name in cluster.vault.unused_secrets(cluster.design):
        yield name, "it is not in use. If you add back the layer that used it, run another rotation"
