"""Convert the event streams of hosts to samples on the drill's clock. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from holdfast.drills.monitoring.host_monitor import StreamLog
from holdfast.drills.monitoring.invariants import Sample
from holdfast.model.probes import Watch


@dataclass(frozen=True, slots=True)
class SampleContext:
    """What is needed to interpret a machine's answers.

    - ``watches``: the commands that poll for roles, by their key in the answers.
    - ``address_role``: the name of the role of holding the floating address.
    - ``machines_by_mac``: the name of the machine that has each MAC address.
    """

    watches: Mapping[str, Watch]
    address_role: str
    machines_by_mac: Mapping[str, str]


def extract_samples(log: StreamLog, machine: str, context: SampleContext) -> tuple[Sample, ...]:
    """Return a stream's answers as samples on the drill's clock, or no samples if its clocks were never read."""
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
            watch = context.watches[key]
            # An answer that cannot be read yields no sample.
            if role_state := watch.read(text):
                holders: tuple[str, ...] = (machine,) if role_state.has_role else ()
                samples.append(make_sample(watch.role, holders, asked_s, answered_s, role_state.tenure))
        if event["arp"]:
            asked_s, answered_s, macs = event["arp"]
            holders = tuple(context.machines_by_mac.get(mac, mac) for mac in macs)
            samples.append(make_sample(context.address_role, holders, asked_s, answered_s))
        elif event["holds"]:
            asked_s, answered_s, is_holder = event["holds"]
            samples.append(make_sample(context.address_role, (machine,) if is_holder else (), asked_s, answered_s))
    return tuple(samples)


def max_clock_error_s(logs: Iterable[StreamLog]) -> float:
    """Return the largest clock error among a machine's streams, in seconds."""
    return max((log.clock.error_s for log in logs if log.clock), default=0.0)
