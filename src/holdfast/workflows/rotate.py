"""Replace a cluster's passwords, keys and certificate authorities."""

import asyncio
import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from holdfast.design.design import Design
from holdfast.host.certificates import LIFETIME, RENEW_BEFORE
from holdfast.model.errors import UsageError
from holdfast.model.rotation import Phase
from holdfast.runner import rotation
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.runner.state import KEY_VARIABLE
from holdfast.views.changes import plan_lines
from holdfast.views.terminal import confirm, on_interrupt, say, show
from holdfast.workflows.changes import require_all_hosts
from holdfast.workflows.clusters import authority_file, cluster_of, open_cluster

RESUME_HINT = "run holdfast secret rotate again to continue; old secrets stay valid until it finishes"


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
            asyncio.run(rotation.rotate(cluster, pending_plan, cluster_for))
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
    for phase, components in rotation.list_restarts_by_phase(design).items():
        yield rotation.PHASE_DESCRIPTIONS[phase]
        if components:
            yield f"  restarts one member at a time (a leader only after a switchover): {', '.join(components)}"
    yield from _describe_kept_secrets(cluster)


def _describe_kept_secrets(cluster: Cluster) -> Iterator[str]:
    for name, reason in dict(rotation.list_unrotated_secrets(cluster)).items():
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
