"""Find out whether an application's usual peak would fit on the servers that remain after the loss of one.

Rates are pages a second that reach the application. Its capacity is never guessed. It comes from one of two
observations: what the servers answered while a crowd kept them full, or how their processor use grew with the rate.

All functions are pure, and use only the standard library.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import StatisticsError, correlation, linear_regression

from holdfast.common.grouping import group_by_key

# Values by Unix time.
Curve = Mapping[float, float]

DAY_S = 86400
# A peak is usual if it was reached on this many days. One crowd may last over midnight, and so fills two.
_PEAK_DAYS = 3
# Requests come unevenly, so queues form before servers are completely full.
_USABLE_SHARE = 0.9
# With a weaker correlation, something other than the requests keeps the processors busy.
_MIN_CORRELATION = 0.8


@dataclass(frozen=True, slots=True)
class Server:
    """A host of an application: its number of ``processors``, and how many of them were ``busy``."""

    processors: float
    busy: Curve


def find_usual_peak(rates: Curve) -> float:
    """Return the highest rate that was reached on several days; 0 if fewer days are known."""
    days = group_by_key((at_s // DAY_S, rate) for at_s, rate in rates.items())
    peaks = sorted(map(max, days.values()), reverse=True)
    return peaks[_PEAK_DAYS - 1] if len(peaks) >= _PEAK_DAYS else 0.0


def judge_headroom(rates: Curve, servers: Sequence[Server], server_capacity: float | None) -> str:
    """Return a warning with its evidence, if the usual peak would not fit after a loss; otherwise "".

    ``server_capacity`` is the most that one server has answered during a crowd, if there was any.
    """
    peak = find_usual_peak(rates)
    if len(servers) < 2 or not peak:
        return ""
    estimates = [*_estimate_from_crowd(rates, servers, server_capacity), *_estimate_from_processors(rates, servers)]
    if not estimates or peak <= _USABLE_SHARE * min(estimates)[0]:
        return ""
    capacity, evidence = min(estimates)
    return (
        f"its usual peak of {_format_rate(peak)} pages a second would hardly fit after the loss of a server: "
        f"the rest can serve about {_format_rate(capacity)}, judging by {evidence}"
    )


def _estimate_from_crowd(
    rates: Curve, servers: Sequence[Server], server_capacity: float | None
) -> Iterator[tuple[float, str]]:
    # If the servers have served more at another time, the crowd wanted heavier pages than visitors usually do.
    if server_capacity and server_capacity * len(servers) >= _USABLE_SHARE * max(rates.values()):
        yield server_capacity * (len(servers) - 1), "what each server answered during a crowd or a load test"


def _estimate_from_processors(rates: Curve, servers: Sequence[Server]) -> Iterator[tuple[float, str]]:
    """Fit busy processors = base + cost * rate. The largest server is lost, and its part of the base with it."""
    times_s = [at_s for at_s in rates if all(at_s in server.busy for server in servers)]
    known_rates = [rates[at_s] for at_s in times_s]
    busy = [sum(server.busy[at_s] for server in servers) for at_s in times_s]
    # A server that was added lately has not seen the usual peak yet.
    if not find_usual_peak(dict(zip(times_s, known_rates, strict=True))):
        return
    try:
        if correlation(known_rates, busy) < _MIN_CORRELATION:
            return
    except StatisticsError:
        # One of the two has never changed.
        return
    cost, base = linear_regression(known_rates, busy)
    processors = sum(sorted(server.processors for server in servers)[:-1])
    free = processors - max(base, 0) * (len(servers) - 1) / len(servers)
    yield max(free, 0) / cost, "how processor use grows with the requests"


def _format_rate(rate: float) -> str:
    return f"{float(f'{rate:.2g}'):g}"
