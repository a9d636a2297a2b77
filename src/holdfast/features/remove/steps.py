"""Take a cluster off its servers."""

import asyncio

from holdfast.cli.terminal import confirm, on_interrupt, say, show
from holdfast.core.apply.steps import require_all_hosts
from holdfast.core.cluster import Cluster
from holdfast.core.errors import RunError
from holdfast.core.opening import refuse_during_live_import
from holdfast.features.remove.output import removal_lines


def remove_from_servers(cluster: Cluster, yes: bool) -> None:
    """Take a cluster off its servers after confirmation, and keep its data. Raises UnreachableError, RunError."""
    file, design = cluster.file, cluster.design
    refuse_during_live_import(design.spec, layer="", operation="removing the cluster")
    plan = asyncio.run(cluster.plan())
    require_all_hosts(plan, "nothing was removed; use --without to skip a host")
    if plan.moves:
        raise RunError(
            f"{file} lists different hosts than the running cluster has: "
            "run holdfast apply, or undo your edit of the file; nothing was removed"
        )
    show(removal_lines(design, cluster.excluded_hosts))
    confirm(f"Stop cluster {design.spec.name} and remove it from its servers?", yes)
    with on_interrupt("run holdfast remove again to continue, or holdfast apply to start the cluster again"):
        asyncio.run(cluster.remove())
    say(f"done: cluster {design.spec.name} was removed from its servers")
    say(f"Keep {cluster.vault.path.parent}: it has the passwords for the remaining data and the key of the backups")
