"""This host's sentinel: cache-tool sentinel FACTS start|timing

start   before it starts: write its start file from its base and what it remembered
timing  while it runs: tell it how often to ask
"""

import re
import sys
from pathlib import Path

from .cache import Cache, Facts, carry_out

# What a sentinel has learned and must not forget: who it is, the epochs, whom it knows.
LEARNED = re.compile(r"sentinel (myid|current-epoch|config-epoch|leader-epoch|known-replica|known-sentinel) ")

# How often the sentinel asks, and when it gives a connection up (ms). No file can change these values of the engine.
# ping-period: who is alive. Not less: a replica is promoted only if it said something within five times that, and
# when the primary is gone sentinels look at replicas once a second.
# info-period: who leads and who follows. When the primary is gone it is a second for replicas, counted from the last
# look: the shorter ago that was, the later a promotion is seen, and the remaining replicas told of it.
# min-link-reconnect-period: a new connection to a machine that stands still is tried again after a second, too late
# for this timeout; what was said on the old one is repeated until it is heard. So connections end by the kernel's
# limits.
TIMING = ("ping-period", "260", "info-period", "500", "min-link-reconnect-period", "2000000000")
# Only with these is it enough to wait so long (ms); the file says more.
DOWN_AFTER = "1150"


def start(cache: Cache) -> None:
    """Write the sentinel's start file."""
    facts, memory = cache.facts, cache.remembered()
    if memory and memory.primary in facts.data:
        # Its own view, whole, even when it is old: the others correct it within two seconds. Half of
        # the old view with a new primary would make that primary its own replica.
        primary, why = memory.primary, "as remembered"
        lines = cache.sentinel_file.read_text(errors="replace").splitlines()
        learned = [line for line in lines if LEARNED.match(line) and is_still_there(facts, line)]
    else:
        found, why = cache.find_primary()
        primary = found.primary
        learned = [f"sentinel {which} {found.epoch}" for which in (f"config-epoch {facts.group}", "current-epoch")]
    monitor = f"sentinel monitor {facts.group} {primary} {facts.port} {facts.quorum}"
    base = Path(facts.sentinel_settings).read_text()
    # The group must be named before anything is said about it.
    cache.put(cache.sentinel_file, "\n".join([monitor, base, *learned]) + "\n")
    print(f"watching {primary} ({why})")


def is_still_there(facts: Facts, line: str) -> bool:
    """Tell whether a remembered server or sentinel still belongs to the cluster."""
    words = line.split()
    known = {"known-replica": facts.data, "known-sentinel": facts.sentinels}.get(words[1])
    return known is None or words[3] in known


def timing(cache: Cache) -> None:
    """Tell this host's sentinel how often to ask; it has forgotten after a restart. Raises Failed."""
    own, port, group = cache.facts.own, cache.facts.sentinel_port, cache.facts.group
    cache.ask(own, port, "operator", "SENTINEL", "DEBUG", *TIMING, timeout_s=5)
    cache.ask(own, port, "operator", "SENTINEL", "SET", group, "down-after-milliseconds", DOWN_AFTER, timeout_s=5)


if __name__ == "__main__":
    carry_out({"start": start, "timing": timing}[sys.argv[2]], sys.argv[1])
