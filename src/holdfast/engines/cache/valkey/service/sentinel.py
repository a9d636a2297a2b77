"""Configure this host's sentinel: cache-tool sentinel SETTINGS start|timing

start   before the sentinel starts: write its configuration from the base file and its saved state
timing  while it runs: set its polling intervals
"""

import re
import sys
from pathlib import Path

from .cache import Cache, CacheSettings, read_cache

# The state that a sentinel must keep across restarts: its id, the epochs, and the known replicas and sentinels.
SAVED_STATE_LINE = re.compile(
    r"sentinel (myid|current-epoch|config-epoch|leader-epoch|known-replica|known-sentinel) "
)

# The sentinel's polling and reconnect intervals (ms). Valkey cannot read them from a configuration file.
# - ping-period: the interval of liveness checks. A replica is promoted only if it replied within five such periods.
#   Once the primary is gone, sentinels poll replicas once a second, so five periods must be well over a second.
# - info-period: the interval of role checks, by which a sentinel notices a promotion. Do not lower it. Once the
#   primary is gone, Valkey schedules the next check one second after the previous one. With a lower value, the
#   previous check would be more recent, so the next one would come later and delay the failover.
# - min-link-reconnect-period: the value is so large that the sentinel never replaces a silent connection. If the
#   primary's machine pauses briefly, the kernel retransmits the pings on the old connection until they arrive. It
#   would retry a new connection only after a second, and the primary would count as down by then (DOWN_AFTER_MS).
TIMING_OPTIONS = ("ping-period", "260", "info-period", "500", "min-link-reconnect-period", "2000000000")
# The time (ms) without a reply after which the primary counts as down. This value is safe only with the
# intervals above, so it is set together with them. Until then, a longer value from the configuration file applies.
DOWN_AFTER_MS = "1150"


def start(cache: Cache) -> None:
    """Write the configuration file that the sentinel starts with."""
    settings, saved_leadership = cache.settings, cache.saved_leadership()
    if saved_leadership and saved_leadership.primary in settings.servers:
        # Keep the whole saved state even if it is outdated: the other sentinels correct it within two seconds. A
        # newer primary must not be combined with the saved list of replicas. That list may include the new primary,
        # which would then be made a replica of itself.
        primary, reason = saved_leadership.primary, "from the saved state"
        lines = cache.sentinel_file.read_text(errors="replace").splitlines()
        state_lines = [line for line in lines if SAVED_STATE_LINE.match(line) and is_still_member(settings, line)]
    else:
        leadership, reason = cache.find_primary()
        epoch, primary = leadership
        state_lines = [f"sentinel config-epoch {settings.group} {epoch}", f"sentinel current-epoch {epoch}"]
    monitor_line = f"sentinel monitor {settings.group} {primary} {settings.port} {settings.quorum}"
    base_config = Path(settings.sentinel_settings).read_text()
    # The monitor line defines the group, so it must precede all other settings of the group.
    cache.write_file(cache.sentinel_file, "\n".join([monitor_line, base_config, *state_lines]) + "\n")
    print(f"watching {primary} ({reason})")


def is_still_member(settings: CacheSettings, line: str) -> bool:
    """Return False if a saved line names a server or sentinel that has left the cluster."""
    # Such a line has the form "sentinel known-replica GROUP ADDRESS …", or the same with "known-sentinel".
    fields = line.split()
    if fields[1] == "known-replica":
        return fields[3] in settings.servers
    if fields[1] == "known-sentinel":
        return fields[3] in settings.sentinels
    return True


def set_timing(cache: Cache) -> None:
    """Set the polling intervals of this host's sentinel, which it loses at each restart. Raises HostError."""
    address, port, group = cache.settings.local_address, cache.settings.sentinel_port, cache.settings.group
    cache.ask(address, port, "operator", "SENTINEL", "DEBUG", *TIMING_OPTIONS, timeout_s=5)
    cache.ask(
        address, port, "operator", "SENTINEL", "SET", group, "down-after-milliseconds", DOWN_AFTER_MS, timeout_s=5
    )


if __name__ == "__main__":
    action = {"start": start, "timing": set_timing}[sys.argv[2]]
    action(read_cache(sys.argv[1]))
