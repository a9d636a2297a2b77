"""The verb that prints the key to the cluster's state."""

from holdfast.cli.common import CLUSTER_FILE, FileOption, open_cluster
from holdfast.cli.terminal import out, say
from holdfast.runner.errors import RunError


def state_key(file: FileOption = CLUSTER_FILE) -> None:
    """Print the recovery key. Write it on paper: you need it to manage the cluster from another computer."""
    vault = open_cluster(file).vault
    if vault.is_new:
        raise RunError(f"{vault.path} is not there: the first apply makes the key")
    fresh = vault.recovery_key
    out.print(fresh, markup=False, highlight=False)
    if vault.changed:
        # Made just now, for a cluster that an older version applied.
        vault.save()
        say("the servers have no state yet that this key opens: run holdfast apply")
