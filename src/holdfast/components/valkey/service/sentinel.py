"""Configure this host's sentinel: cache-tool sentinel FACTS start|timing

start   before it starts: write its start file from the base file and its saved state
timing  while it runs: set its polling intervals
"""

import re
import sys
from pathlib import Path

from .cache import Cache, CacheSettings, run_action

# The state that a sentinel must keep across restarts: its id, the epochs, and the known replicas and sentinels.
SAVED_STATE_LINE = re.compile(
    r"sentinel (myid|current-epoch|config-epoch|leader-epoch|known-replica|known-sentinel) "
)

# The sentinel's polling and reconnect intervals (ms). The engine cannot read them from a configuration file.
# ping-period: liveness checks. It must not be shorter: a replica is promoted only if it replied within five
# periods, and once the primary is gone sentinels poll replicas once a second.
# info-period: role checks. Once the primary is gone, replicas are polled one second after the previous poll: the
# more recent that was, the later a promotion is seen and the remaining replicas are reconfigured.
# min-link-reconnect-period: a new connection to a paused machine is retried after a second, too late for this
# timeout, whereas data on the old connection is retransmitted until it arrives. So only the kernel's limits end
# a connection.
TIMING = ("ping-period", "260", "info-period", "500", "min-link-reconnect-period", "2000000000")
# This short timeout (ms) is safe only with those intervals, so the configuration file has a longer one.
DOWN_AFTER_MS = "1150"


def start(cache: Cache) -> None:
    """Write the sentinel's start file."""
    facts, saved = cache.facts, cache.saved_leadership()
    if saved and saved.primary in facts.data:
        # Keep the whole saved state even if it is outdated: the others correct it within two seconds. Mixing
        # old state with a new primary would make that primary its own replica.
        primary, reason = saved.primary, "from the saved state"
        lines = cache.sentinel_file.read_text(errors="replace").splitlines()
        learned = [line for line in lines if SAVED_STATE_LINE.match(line) and is_still_member(facts, line)]
    else:
        leadership, reason = cache.find_primary()
        primary = leadership.primary
        learned = [
            f"sentinel {option} {leadership.epoch}" for option in (f"config-epoch {facts.group}", "current-epoch")
        ]
    monitor = f"sentinel monitor {facts.group} {primary} {facts.port} {facts.quorum}"
    base = Path(facts.sentinel_settings).read_text()
    # The monitor line defines the group, so it must precede all other settings of the group.
    cache.write_file(cache.sentinel_file, "\n".join([monitor, base, *learned]) + "\n")
    print(f"watching {primary} ({reason})")


def is_still_member(facts: CacheSettings, line: str) -> bool:
    """Return False if a saved line names a server or sentinel that has left the cluster."""
    fields = line.split()
    addresses = {"known-replica": facts.data, "known-sentinel": facts.sentinels}.get(fields[1])
    return addresses is None or fields[3] in addresses


def set_timing(cache: Cache) -> None:
    """Set the polling intervals of this host's sentinel, which it loses at each restart. Raises HostError."""
    address, port, group = cache.facts.own, cache.facts.sentinel_port, cache.facts.group
    cache.ask(address, port, "operator", "SENTINEL", "DEBUG", *TIMING, timeout_s=5)
    cache.ask(
        address, port, "operator", "SENTINEL", "SET", group, "down-after-milliseconds", DOWN_AFTER_MS, timeout_s=5
    )


if __name__ == "__main__":
    run_action({"start": start, "timing": set_timing}[sys.argv[2]], sys.argv[1])
