"""Replace a cluster's passwords, keys and certificate authorities."""

import asyncio
import os
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

from holdfast.cli.terminal import confirm, on_interrupt, say, show
from holdfast.common.errors import UsageError
from holdfast.common.event import Event
from holdfast.core.apply.gate import wait_for
from holdfast.core.apply.steps import require_all_hosts
from holdfast.core.cluster import Cluster
from holdfast.core.contract.parts import Effect, File, values_in
from holdfast.core.design.design import Design, make_design
from holdfast.core.errors import RunError
from holdfast.core.opening import authority_file, cluster_of, open_cluster
from holdfast.core.operation import Operation
from holdfast.core.plan.output import plan_lines
from holdfast.core.plan.plan import Plan
from holdfast.host.certificates import LIFETIME, RENEW_BEFORE
from holdfast.state import authority
from holdfast.state.copies import KEY_VARIABLE
from holdfast.state.rotation import Phase

RESUME_HINT = "run holdfast secret rotate again to continue; old secrets stay valid until it finishes"
COMMAND = "rotate"
PHASE_DESCRIPTIONS = {
    Phase.ACCEPT: "phase 1 of 3: servers accept the new passwords and CAs as well as the old ones",
    Phase.SWITCH: "phase 2 of 3: everything uses the new passwords and certificates",
    Phase.REVOKE: "phase 3 of 3: servers refuse the old passwords and certificates",
}


def rotate_secrets(file: Path, keep_recovery_key: bool, yes: bool, timeout_s: float) -> None:
    """Begin or continue a rotation, after confirmation. Raises UsageError, UnreachableError, RunError."""
    cluster = open_cluster(file, timeout_s)
    is_new_rotation = cluster.vault.phase is Phase.NONE
    replaces_recovery_key = is_new_rotation and not keep_recovery_key
    if replaces_recovery_key and os.environ.get(KEY_VARIABLE):
        raise UsageError(
            f"{KEY_VARIABLE} is set, as in a CI job, and a new recovery key would be lost with the job's folder: "
            "add --keep-recovery-key, or unset the variable if this is your own computer"
        )
    pending_plan = asyncio.run(cluster.plan())
    require_all_hosts(
        pending_plan, "nothing was changed: a host that missed a rotation could not rejoin. Start or replace the host"
    )
    if not pending_plan.is_empty:
        if is_new_rotation:
            raise RunError(f"the servers differ from {file}: run holdfast apply first; nothing was changed")
        show(plan_lines(pending_plan, diffs=False))
    show("\n".join(_describe_rotation(cluster, replaces_recovery_key)))
    confirm(f"Rotate the secrets of cluster {cluster.design.spec.name}?", yes)
    if replaces_recovery_key:
        # Replace the recovery key first: the old key must never decrypt a copy of the state with the new secrets.
        cluster.vault.forget_recovery_key()
        say(
            "the new recovery key takes effect in phase 1, and only this folder will have it: "
            "write the key down as soon as that phase has begun (holdfast secret recovery-key)"
        )

    def cluster_for(design: Design) -> Cluster:
        return replace(cluster_of(file, design, timeout_s), vault=cluster.vault)

    try:
        with on_interrupt(RESUME_HINT):
            asyncio.run(rotate(cluster, pending_plan, cluster_for))
    except RunError as error:
        raise RunError(f"{error}\n{RESUME_HINT}") from error
    say("\n".join(_describe_result(cluster, keep_recovery_key)))


def _describe_rotation(cluster: Cluster, replaces_recovery_key: bool) -> Iterator[str]:
    design = cluster.design
    key_suffix = ", the recovery key" if replaces_recovery_key else ""
    yield f"replaced: {len(design.certificates())} certificates and their CAs{key_suffix}"
    if passwords := [secret.name for secret in design.secrets() if secret.rotates]:
        yield f"  passwords: {', '.join(passwords)}"
    if design.key_pairs():
        yield "  the WireGuard key of each host"
    for phase, components in list_restarts_by_phase(design).items():
        yield PHASE_DESCRIPTIONS[phase]
        if components:
            yield f"  restarts one member at a time (a leader only after a switchover): {', '.join(components)}"
    yield from _describe_kept_secrets(cluster)


def _describe_kept_secrets(cluster: Cluster) -> Iterator[str]:
    for name, reason in dict(list_unrotated_secrets(cluster)).items():
        yield f"not replaced: {name}: {reason}"
    if operators := cluster.design.spec.ssh.operators:
        yield f"not replaced: the SSH keys of {', '.join(operators)}: change `ssh.operators`, then holdfast apply"
    else:
        yield "not replaced: SSH keys. Whoever can log in can read the new secrets: limit logins with `ssh.operators`"


def _describe_result(cluster: Cluster, keep_recovery_key: bool) -> Iterator[str]:
    yield "done: the old passwords and certificates are refused"
    yield from _describe_kept_secrets(cluster)
    if any(certificate.for_browsers for certificate in cluster.design.certificates()):
        days, path = (LIFETIME - RENEW_BEFORE).days, authority_file(cluster.file)
        yield f"Install the new CA, {path}, in browsers: those with only the old CA stop working within {days} days"
    if not keep_recovery_key:
        yield "Write the recovery key on paper (holdfast secret recovery-key), and give it to colleagues and CI jobs"
    yield "Next, on the other operators' computers: holdfast join"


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
