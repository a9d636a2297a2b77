"""Convert the events that hosts report during a drill to samples: who held which role, and when."""

from collections.abc import Iterable, Mapping

from holdfast.core.contract.probes import Watch
from holdfast.testing.drills.monitoring.host_monitor import StreamLog
from holdfast.testing.drills.monitoring.invariants import Sample

# The role of the host that holds the floating address.
ADDRESS_ROLE = "floating address"


def extract_samples(
    log: StreamLog, machine: str, watches: Mapping[str, Watch], machines_by_mac: Mapping[str, str]
) -> tuple[Sample, ...]:
    """Return the answers in a machine's stream as samples, or no samples if its clocks were never read.

    A watch is a command that repeatedly asks a service for its role. ``watches`` has the watch for the key of each
    answer. The samples' times are on the drill's clock.
    """
    clock = log.clock
    if clock is None:
        return ()

    def make_sample(
        role: str, holders: tuple[str, ...], asked_s: float, answered_s: float, tenure: str = ""
    ) -> Sample:
        return Sample(role, machine, holders, clock.from_monotonic(asked_s), clock.from_monotonic(answered_s), tenure)

    samples: list[Sample] = []
    for event in log.watch_events:
        for key, asked_s, answered_s, text in event["answers"]:
            watch = watches[key]
            # An answer that cannot be read yields no sample.
            if role_state := watch.read(text):
                holders: tuple[str, ...] = (machine,) if role_state.has_role else ()
                samples.append(make_sample(watch.role, holders, asked_s, answered_s, role_state.tenure))
        # A machine reports either the MAC addresses that answered ARP for the floating address ("arp"), or whether it
        # has that address itself ("holds").
        if event["arp"]:
            asked_s, answered_s, macs = event["arp"]
            holders = tuple(machines_by_mac.get(mac, mac) for mac in macs)
            samples.append(make_sample(ADDRESS_ROLE, holders, asked_s, answered_s))
        elif event["holds"]:
            asked_s, answered_s, is_holder = event["holds"]
            holders = (machine,) if is_holder else ()
            samples.append(make_sample(ADDRESS_ROLE, holders, asked_s, answered_s))
    return tuple(samples)


def max_clock_error_s(logs: Iterable[StreamLog]) -> float:
    """Return the largest clock error among a machine's streams, in seconds."""
    return max((log.clock.error_s for log in logs if log.clock), default=0.0)
