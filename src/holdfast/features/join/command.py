"""The ``join`` command: fetch a cluster's state to another computer."""

from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import FileOption
from holdfast.core.opening import CLUSTER_FILE
from holdfast.features.join.steps import join_cluster


def join(
    backup_folder: Annotated[
        Path | None, typer.Option("--from", help="If all servers are lost: a state folder restored from a backup.")
    ] = None,
    host_key: Annotated[
        list[str] | None,
        typer.Option("--host-key", help="Fingerprint of a new machine's SSH host key: SHA256:…; one for each host."),
    ] = None,
    yes: Annotated[
        bool, typer.Option("--yes", "-y", help="Trust releases that a version before 1.0 sealed, without asking.")
    ] = False,
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Get the cluster's secrets, releases and history from its servers into this folder.

    Run it on a new computer, in a CI job, and after a colleague has changed the cluster. It needs SSH access and the
    recovery key. It takes that key from HOLDFAST_RECOVERY_KEY or from this folder, and otherwise prompts for it. If
    all servers are new, the state is downloaded through them from the off-site backups.

    A new folder accepts only the SSH host keys in cluster-host-keys.json, which the first apply writes beside the
    cluster file. If servers were reinstalled, give their new keys with --host-key.
    """
    join_cluster(file, backup_folder, host_key or [], yes)
