"""The ``secret recovery-key`` command: print the recovery key."""

from holdfast.cli.common import FileOption
from holdfast.runner.errors import RunError
from holdfast.views.terminal import say, stdout_console
from holdfast.workflows.clusters import CLUSTER_FILE, open_cluster


def secret_recovery_key(file: FileOption = CLUSTER_FILE) -> None:
    """Print the recovery key. Write it on paper: you need it to manage the cluster from another computer."""
    vault = open_cluster(file).vault
    if vault.is_new:
        raise RunError(f"{vault.path} does not exist: the first apply creates the key")
    recovery_key = vault.recovery_key
    stdout_console.print(recovery_key, markup=False, highlight=False)
    if vault.has_unsaved_changes:
        # The key was just generated, because an older version set this cluster up.
        vault.save()
        say("the servers' state is not encrypted with this key yet: run holdfast apply")
