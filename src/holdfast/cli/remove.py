"""The ``remove`` command: take a cluster off its servers."""

import asyncio

from holdfast.cli.changes import require_all_hosts
from holdfast.cli.common import CLUSTER_FILE, FileOption, WithoutOption, cluster_of, open_design
from holdfast.cli.terminal import YesOption, confirm, on_interrupt, say, show
from holdfast.runner.errors import RunError
from holdfast.views.changes import removal_lines


def remove(file: FileOption = CLUSTER_FILE, yes: YesOption = False, without: WithoutOption = None) -> None:
    """Take the cluster off its servers: all services stop, and Holdfast's files and keys are removed.

    Databases, uploads and backups stay on the disks; the command says where. Packages and users stay too.
    """
    design = open_design(file)
    cluster = cluster_of(file, design, without=without)
    plan = asyncio.run(cluster.plan())
    require_all_hosts(plan, "nothing was removed; --without leaves a host out")
    if plan.moves:
        raise RunError(f"{file} has other hosts than the cluster: apply it or undo the edit; nothing was removed")
    show(removal_lines(design, cluster.without))
    confirm(f"Stop cluster {design.spec.name} and remove it from its servers?", yes)
    with on_interrupt("run holdfast remove again to continue, or holdfast apply to start the cluster again"):
        asyncio.run(cluster.remove())
    say(f"done: cluster {design.spec.name} is off its servers")
    say(f"Keep {cluster.vault.path.parent}: it has the passwords of the data and the key of the backups")
