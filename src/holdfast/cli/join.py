"""The ``join`` command: fetch a cluster's state to another computer."""

from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.common import FileOption
from holdfast.workflows.clusters import CLUSTER_FILE
from holdfast.workflows.join import join_cluster


def join(
    backup_folder: Annotated[
        Path | None, typer.Option("--from", help="If all servers are lost: a state folder restored from a backup.")
    ] = None,
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Get the cluster's secrets, releases and history from its servers into this folder.

    Run it on a new computer, in a CI job, and after a colleague has changed the cluster. It needs SSH access and the
    recovery key. It takes that key from HOLDFAST_RECOVERY_KEY or from this folder, and otherwise prompts for it. If
    all servers are new, the state is downloaded through them from the off-site backups.

    In a new folder, any SSH host key is accepted. To prevent that, name the host keys in the cluster file, or set
    HOLDFAST_HOST_KEYS to the content of an operator's .holdfast/known_hosts.json.
    """
    join_cluster(file, backup_folder)
