"""How many visitors a cluster serves, what is at its limit then, and what is left without each host."""

from collections.abc import Iterable, Iterator

from holdfast.capacity.fixed_rate import Tally
from holdfast.capacity.measure import Capacity
from holdfast.views.page import BLANK, Line, Page, say


def capacity_lines(found: Iterable[Capacity], what: str, limit_s: float) -> Page:
    """Return what was measured, with all hosts first; ``what``: what visitors did, ``limit_s``: what was in time."""
    return Page(tuple(_lines(tuple(found), f"{what}; 95 of 100 within {limit_s * 1000:g} ms")))


def tally_lines(found: Tally, what: str, limit_s: float) -> Page:
    """Return what visitors at one rate noticed; ``what``: what they did, ``limit_s``: what was in time."""
    late = f"{found.late:,} more took longer than {limit_s * 1000:g} ms"
    times = f"half were answered within {found.median_s * 1000:.0f} ms, the slowest after {found.slowest_s:.1f} s"
    return Page(
        (
            say((f"{found.failed:,} of {found.requests:,} requests failed", "bold"), f" ({what})"),
            *(say(f"{count:,}: {reason}", indent=4, hang=2) for reason, count in found.reasons.items()),
            *(say(each, indent=2) for each in (late, times) if found.failed < found.requests),
        )
    )


def _lines(found: tuple[Capacity, ...], conditions: str) -> Iterator[Line]:
    whole, *others = found
    yield say((f"{whole.per_s:.0f} requests a second", "bold"), f" are served in time ({conditions})")
    yield say(f"each takes {whole.request_ms:.1f} ms of processor time, over all servers", indent=2)
    yield from _limit(whole)
    for each in others:
        yield BLANK
        share = f", {each.per_s / whole.per_s:.0%} of that," if whole.per_s else ""
        yield say((f"without {each.without}: {each.per_s:.0f} a second", "bold"), f"{share} are left")
        yield from _limit(each)


def _limit(found: Capacity) -> Iterator[Line]:
    yield say("bottleneck: ", (found.limit.what, "yellow"), indent=2, hang=2)
    for each in found.limit.evidence:
        yield say(each, indent=4, hang=2)
    if found.limit.remedy:
        yield say(f"→ {found.limit.remedy}", indent=4, hang=2)
