"""Test whether an attacker with a server's keys could delete the off-site backups.

A server writes a test file, the *canary*, beside the backups and tries to destroy it; see `onhost/canary.py`.
"""

import asyncio

from holdfast.model.canary import Canary, Verdict
from holdfast.model.storage import offsite_folder_of, repositories
from holdfast.runner import agent
from holdfast.runner.cluster import Cluster
from holdfast.wire.base import Wire, WireError


async def try_canaries(cluster: Cluster) -> list[Canary]:
    """Test each off-site storage from one server; all servers have the same keys. Raises UnreachableError."""
    key_folders = cluster.design.hook_results_by_host(lambda engine: engine.backups.storage_keys)
    if not key_folders or not offsite_folder_of(cluster.design.spec):
        return []
    async with cluster.require_fleet() as fleet:
        if not (host := min(key_folders.keys() & fleet.wires.keys(), default="")):
            return []
        site = cluster.design.spec.at(cluster.design.spec.host(host).site)
        attempts = []
        for repository in repositories(site, site.of_kind("backup")[0]):
            if repository.offsite:
                target = {"storage": repository.offsite.model_dump(), "folder": offsite_folder_of(site)}
                # The key files are named NUMBER.OPTION, so the server gets their common prefix.
                request = target | {"keys": f"{key_folders[host]}/{repository.number}."}
                attempts.append(_try_canary(repository.location, host, fleet.wires[host], request))
        return await asyncio.gather(*attempts)


async def _try_canary(location: str, host: str, wire: Wire, request: agent.Data) -> Canary:
    try:
        result = await agent.ask(wire, "canary", request)
    except (agent.HelperError, WireError) as error:
        return Canary(location, host, Verdict.UNKNOWN, str(error))
    return Canary(location, host, Verdict(result["verdict"]), result["reason"])
