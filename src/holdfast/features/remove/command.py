"""The ``remove`` command: take a cluster off its servers."""

from holdfast.cli.options import FileOption, WithoutOption, YesOption
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.features.remove.steps import remove_from_servers


def remove(file: FileOption = CLUSTER_FILE, yes: YesOption = False, without: WithoutOption = None) -> None:
    """Take the cluster off its servers: all services stop, and Holdfast's files and keys are removed.

    Databases, uploads and backups stay on the disks; the command says where. Packages and users stay too.
    """
    remove_from_servers(open_cluster(file, without=without), yes)
