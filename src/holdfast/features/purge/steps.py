"""Withdraw an application's responses from the caches of all edge hosts."""

import re
from collections.abc import Sequence

from holdfast.common.errors import UsageError
from holdfast.core.cluster import Cluster
from holdfast.core.contract.kinds import EDGE_CACHE_PROGRAM
from holdfast.core.errors import RunError
from holdfast.core.fleet import run_on_hosts
from holdfast.features.maintenance.steps import component_behind_edge
from holdfast.ssh.connection import Wire, WireError

PURGE_TIMEOUT_S = 60.0


def path_of(address: str) -> str:
    """Return the path of a URL, or a path without its query. Raises UsageError for anything else."""
    if not (match := re.fullmatch(r"(?:https?://[^/?#]+|(?=/))([^?#]*).*", address)):
        raise UsageError(f"{address!r} is neither a URL nor a path; write it like /static/app.js")
    return match[1] or "/"


async def purge(cluster: Cluster, layer: str, addresses: Sequence[str]) -> int:
    """Withdraw the copies of ``addresses``, or all; return their number. Raises UsageError, RunError.

    The cluster is not locked, so this works during a release too.
    """
    argv = (EDGE_CACHE_PROGRAM, "purge", component_behind_edge(cluster.design, layer), *map(path_of, addresses))
    edges = {host for site in cluster.design.spec.by_site for host in site.hosts_of("edge")}

    async def purge_host(host: str, wire: Wire) -> int:
        if host not in edges:
            return 0
        result = await wire.run(argv, timeout_s=PURGE_TIMEOUT_S)
        if result.exit_code:
            raise WireError(result.stderr.strip())
        return int(result.stdout)

    async with cluster.open_fleet() as fleet:
        counts, failures = await run_on_hosts(fleet, purge_host)
    reasons = {**fleet.unreachable, **failures}
    if missed := [f"{host} may still have copies: {reasons[host]}" for host in sorted(edges & reasons.keys())]:
        raise RunError("\n".join((*missed, "A host empties its caches when it boots. Otherwise run this again")))
    return sum(counts.values())
