"""Give all servers of a cache the memory that its smallest host can spare: cache-tool sizing SETTINGS

A replica ignores its own limit and stores all of its primary's data, so every server must have the same limit. This
program runs after each start of a server, which includes the start after a host was added or resized.
"""

import re
import sys
from collections.abc import Mapping

from holdfast.core.contract.memory_budget import divide_memory
from holdfast.host import memory
from holdfast.host.disks import MIB
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls

from .cache import Cache, CacheSettings, query_all, read_cache

POLL_S, TIMEOUT_S = 5.0, 5.0
# The memory that INFO reports ignores a container's limit. So each server publishes its host's memory in its process
# title. That setting accepts any text, and applications cannot change it.
TITLE_OPTION, TITLE_PREFIX = "proc-title-template", "{title} {listen-addr} {server-mode} host-mb="


def common_size_mb(settings: CacheSettings, totals_mb: Mapping[str, int]) -> int:
    """Return the cache's share of memory on the host where that share is smallest.

    ``totals_mb`` has the total memory of each host, by address.
    """
    return min(
        divide_memory(totals_mb[address], claims)[settings.layer]
        for address, claims in settings.memory_claims.items()
    )


def run_config(cache: Cache, address: str, *arguments: str) -> str:
    """Send a CONFIG command to a server, and return its answer. Raises HostError."""
    return cache.ask(address, cache.settings.port, "operator", "CONFIG", *arguments, timeout_s=TIMEOUT_S)


def published_total_mb(cache: Cache, address: str) -> int:
    """Return the memory of a server's host in MiB; 0 if the server does not answer or has not published it."""
    try:
        match = re.search(r"host-mb=(\d+)", run_config(cache, address, "GET", TITLE_OPTION))
    except HostError:
        return 0
    return int(match[1]) if match else 0


def set_size(cache: Cache, address: str, size_mb: int) -> None:
    """Set a server's ``maxmemory``. Raises HostError."""
    run_config(cache, address, "SET", "maxmemory", f"{size_mb}mb")
    # Save the size in the configuration file, because it cannot be computed at a start while another host is down.
    run_config(cache, address, "REWRITE")
    print(f"maxmemory of {address} is {size_mb}mb")


def resize(cache: Cache) -> None:
    """Wait until all servers answer, and set their ``maxmemory``. Raises HostError."""
    settings = cache.settings
    if not settings.memory_claims:
        return
    run_config(cache, settings.local_address, "SET", TITLE_OPTION, f"{TITLE_PREFIX}{memory.read_total_mb()}")
    for _ in polls(FOREVER, POLL_S):
        infos = query_all(cache.info, settings.servers)
        sizes_mb = {address: int(info["maxmemory"]) // MIB for address, info in infos.items() if "maxmemory" in info}
        totals_mb = {address: published_total_mb(cache, address) for address in sizes_mb}
        if all(totals_mb.get(address) for address in settings.servers):
            break
        # Until all servers answer, use at least the primary's size: this server may be promoted meanwhile, and must
        # not evict keys then.
        primary_mb = max((sizes_mb[address] for address in sizes_mb if infos[address]["role"] == "master"), default=0)
        if sizes_mb.get(settings.local_address, primary_mb) < primary_mb:
            set_size(cache, settings.local_address, primary_mb)
    size_mb = common_size_mb(settings, totals_mb)
    for address, current_mb in sizes_mb.items():
        if current_mb != size_mb:
            set_size(cache, address, size_mb)


if __name__ == "__main__":
    resize(read_cache(sys.argv[1]))
