"""The ``host replace`` command: replace dead servers with empty ones, or rebuild one member's data."""

from typing import Annotated

import typer

from holdfast.cli.options import FileOption, SkipPreflightOption, TakeOverOption, TimeoutOption, YesOption
from holdfast.common.errors import UsageError
from holdfast.core.apply import gate
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.features.replace.steps import rebuild_member, replace_hosts


def host_replace(
    hosts: Annotated[
        list[str], typer.Argument(help="The hosts to replace. Each new machine must have the old one's address.")
    ],
    host_key: Annotated[
        list[str] | None,
        typer.Option("--host-key", help="Fingerprint of a new machine's SSH host key: SHA256:…; one for each host."),
    ] = None,
    layer: Annotated[
        str, typer.Option("--layer", help="Keep the server, and rebuild only its copy of this layer's data.")
    ] = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.TIMEOUT_S,
    take_over: TakeOverOption = False,
    skip_preflight: SkipPreflightOption = False,
) -> None:
    """Replace dead servers with new, empty ones. Run it again if it was interrupted.

    It refuses if the cluster would lose a quorum, or the only copy of some data. If you name all hosts of the
    cluster, the databases are restored from their backups.

    With --layer, no server is replaced: the named host copies a database or the shared files again from the others.
    """
    cluster = open_cluster(file, timeout_s)
    host_names = [host.name for host in cluster.design.spec.hosts]
    if unknown_hosts := [host for host in hosts if host not in host_names]:
        raise UsageError(f"no host {unknown_hosts[0]} in {file}; known: {', '.join(host_names)}")
    if layer:
        if len(hosts) > 1 or host_key:
            raise UsageError("--layer rebuilds the data on one existing server: name one host, and omit --host-key")
        rebuild_member(cluster, layer, hosts[0], yes)
        return
    replace_hosts(cluster, hosts, host_key or [], yes=yes, take_over=take_over, skip_preflight=skip_preflight)
