"""Convert the event streams of hosts to samples on the drill's clock. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from holdfast.drills.monitoring.clocks import MachineClock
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
    samples: list[Sample] = []
    for event in log.watch_events:
        samples += (_watch_sample(machine, context.watches[key], answer, clock) for key, *answer in event["answers"])
        if event["arp"]:
            asked_s, answered_s, macs = event["arp"]
            holders = tuple(context.machines_by_mac.get(mac, mac) for mac in macs)
            samples.append(
                Sample(
                    context.address_role,
                    machine,
                    holders,
                    clock.from_monotonic(asked_s),
                    clock.from_monotonic(answered_s),
                )
            )
        elif event["holds"]:
            asked_s, answered_s, is_holder = event["holds"]
            holders = (machine,) if is_holder else ()
            samples.append(
                Sample(
                    context.address_role,
                    machine,
                    holders,
                    clock.from_monotonic(asked_s),
                    clock.from_monotonic(answered_s),
                )
            )
    return tuple(sample for sample in samples if sample.role)


def _watch_sample(machine: str, watch: Watch, answer: Sequence[float | str], clock: MachineClock) -> Sample:
    asked_s, answered_s, text = float(answer[0]), float(answer[1]), str(answer[2])
    role_state = watch.read(text)
    # An unreadable answer gets no role, so the caller discards it.
    role = watch.role if role_state else ""
    holders = (machine,) if role_state and role_state.has_role else ()
    return Sample(
        role,
        machine,
        holders,
        clock.from_monotonic(asked_s),
        clock.from_monotonic(answered_s),
        role_state.tenure if role_state else "",
    )


def max_clock_error_s(logs: Iterable[StreamLog]) -> float:
    """Return the largest clock error among a machine's streams, in seconds."""
    return max((log.clock.error_s for log in logs if log.clock), default=0.0)
