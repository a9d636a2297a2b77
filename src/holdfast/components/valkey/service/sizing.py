"""Give all servers of a cache the memory that its smallest host can spare: cache-tool sizing FACTS

A replica ignores its own limit and keeps all that its primary has, so no server may be sized by itself alone. This
runs after each start of a server, which covers a host that joins or was resized.
"""

import sys
from collections.abc import Mapping

from holdfast.host import memory
from holdfast.host.disks import MIB
from holdfast.host.waiting import FOREVER, polls
from holdfast.model.memory_budget import divide

from .cache import Cache, Facts, carry_out, everywhere

POLL_S, TIMEOUT_S = 5.0, 5.0


def common_size_mb(facts: Facts, totals_mb: Mapping[str, int]) -> int:
    """Return the smallest share of the cache on any host; ``totals_mb``: address → memory."""
    return min(divide(totals_mb[address], claims)[facts.layer] for address, claims in facts.claims.items())


def resize(cache: Cache) -> None:
    """Wait until all servers answer, and set their ``maxmemory``. Raises Failed."""
    facts = cache.facts
    if not facts.claims:
        return
    # Until then the servers keep the size that they have.
    for _ in polls(FOREVER, POLL_S):
        answers = dict(zip(facts.data, everywhere(cache.info, facts.data), strict=True))
        if all("maxmemory" in fields for fields in answers.values()):
            break
    # INFO knows nothing of a container's limit.
    own_mb = memory.total_mb()
    totals_mb = {
        address: min(own_mb, int(fields["total_system_memory"]) // MIB) for address, fields in answers.items()
    }
    size_mb = common_size_mb(facts, totals_mb)
    for address, fields in answers.items():
        if int(fields["maxmemory"]) != size_mb * MIB:
            cache.ask(
                address, facts.port, "operator", "CONFIG", "SET", "maxmemory", f"{size_mb}mb", timeout_s=TIMEOUT_S
            )
            # Its next start takes the size from there, even if another host is down then.
            cache.ask(address, facts.port, "operator", "CONFIG", "REWRITE", timeout_s=TIMEOUT_S)
            print(f"maxmemory of {address} is {size_mb}mb")


if __name__ == "__main__":
    carry_out(resize, sys.argv[1])
