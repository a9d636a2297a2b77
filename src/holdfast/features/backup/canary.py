"""Test whether an attacker with a server's keys could delete the off-site backups.

A server writes a test file, the *canary*, beside the backups and tries to destroy it; see `host/canary.py`.
"""

import asyncio

from holdfast.config.options.storage import OffsiteStorage, offsite_folder_of, repositories
from holdfast.core import agent
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.canary_result import Canary, Verdict
from holdfast.core.service.protocol import Helper
from holdfast.host.canary import CanaryRequest
from holdfast.ssh.connection import Wire, WireError

CANARY = Helper[CanaryRequest](CanaryRequest.__module__)


async def try_canaries(cluster: Cluster) -> list[Canary]:
    """Test each off-site storage from one server, since all have the same keys. Raises UnreachableError."""
    key_folders = cluster.design.hook_results_by_host(lambda engine: engine.backups.storage_keys)
    if not key_folders or not offsite_folder_of(cluster.design.spec):
        return []
    async with cluster.require_fleet() as fleet:
        if not (host := min(key_folders.keys() & fleet.wires.keys(), default="")):
            return []
        site_name = cluster.design.spec.host(host).site
        site_spec = cluster.design.spec.at(site_name)
        backup_layer = site_spec.of_kind("backup")[0]
        attempts = []
        for repository in repositories(site_spec, backup_layer):
            if repository.offsite:
                # The names of a repository's key files begin with its number and a dot. Send that path prefix.
                keys = f"{key_folders[host]}/{repository.number}."
                request = CanaryRequest(
                    storage=repository.offsite.connection, folder=offsite_folder_of(site_spec), keys=keys
                )
                attempts.append(_try_canary(repository.offsite, host, fleet.wires[host], request))
        return await asyncio.gather(*attempts)


async def _try_canary(storage: OffsiteStorage, host: str, wire: Wire, request: CanaryRequest) -> Canary:
    try:
        result = await agent.ask(wire, CANARY, request)
    except (agent.HelperError, WireError) as error:
        return Canary(storage.location, host, Verdict.UNKNOWN, str(error), storage.deletable)
    return Canary(storage.location, host, Verdict(result["verdict"]), result["reason"], storage.deletable)
