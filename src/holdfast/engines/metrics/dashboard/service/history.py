"""Recent events in the cluster: leader changes, host outages and operator actions.

Each metrics server has its own view: it knows nothing of the time when it was down, and takes the others for dead
while it is cut off. So events come from the views of all servers together.
"""

import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby

from holdfast.common.grouping import group_by_key

from .parameters import DAY_S

# The labels of a metric's series, and its points as (Unix time, value).
Curve = tuple[Mapping[str, str], Sequence[tuple[float, float]]]
DUPLICATE_WINDOW_S = 30.0
# The roles that only one member holds at a time, and how an event names them.
LEADER_ROLES = {
    **{role: f"the {role} of {{member}}" for role in ("leader", "primary", "writer", "instance")},
    "holder": "the floating address",
}
# The value of a series while a server has no sample of it.
UNOBSERVED = -1.0
# How long a sample may take to be stored.
SCRAPE_S = 5


@dataclass(frozen=True, slots=True, order=True)
class Event:
    """Something that happened at the Unix time ``at``. If it has a ``mark``, charts show it under that name."""

    at: float
    what: str
    mark: str = ""


class ServerView:
    """The points of the last week at which one server saw a series change, and one point in each hour."""

    def __init__(self, selector: str) -> None:
        now, before = f"max_over_time({selector}[15s])", f"max_over_time({selector}[15s] offset 15s)"
        is_unchanged = f"{now} == {before} and on () vector(time() % 3600) != 0"
        self._expression = f"({now} or {before} * 0 + {UNOBSERVED}) unless ({is_unchanged})"
        self._points: dict[tuple[tuple[str, str], ...], list[tuple[float, float]]] = {}
        self._read_until_s = int(time.time() - 7 * DAY_S)

    def catch_up(self, query: Callable[[str], list[Curve]]) -> None:
        """Read what has happened since the last call, at most a day in each PromQL ``query``."""
        end_s = int(time.time() - SCRAPE_S)
        while self._read_until_s < end_s:
            length_s = min(end_s - self._read_until_s, int(DAY_S))
            # The steps of a subquery are multiples of its interval, so times do not depend on when they are read.
            for labels, points in query(f"({self._expression})[{length_s}s:15s] @ {self._read_until_s + length_s}"):
                self._points.setdefault(tuple(labels.items()), []).extend(points)
            self._read_until_s += length_s

    def curves(self, is_current: bool) -> list[Curve]:
        """Return the series. If the view is not current, they end where it was last read."""
        end = [] if is_current else [(self._read_until_s + 1.0, UNOBSERVED)]
        return [(dict(labels), [*points, *end]) for labels, points in self._points.items()]


def _merge_views(curves: Sequence[Curve]) -> Iterator[tuple[float, dict[str, float]]]:
    """Yield each time at which a curve has a point, and for every host the highest value that a server saw then."""
    points = sorted((time_s, index, value) for index, (_, points) in enumerate(curves) for time_s, value in points)
    latest: dict[int, float] = {}
    for time_s, simultaneous in groupby(points, key=lambda point: point[0]):
        latest |= {index: value for _, index, value in simultaneous}
        by_host = group_by_key((curves[index][0]["host"], value) for index, value in latest.items())
        yield time_s, {host: max(values) for host, values in by_host.items()}


def find_leader_changes(curves: Iterable[Curve]) -> Iterator[Event]:
    """Yield an event whenever a leader role moved. ``curves`` are views of the members' roles."""
    by_role = group_by_key(((labels["member"], labels["role"]), (labels, points)) for labels, points in curves)
    for (member, role), role_curves in by_role.items():
        leader, subject = "", LEADER_ROLES[role].format(member=member)
        for time_s, values in _merge_views(role_curves):
            claimants = [host for host, value in values.items() if value == 1]
            # After a power cut, a host reports its old role until its first health check.
            if claimants and leader not in claimants:
                if leader:
                    yield Event(time_s, f"{subject} moved from {leader} to {min(claimants)}", "failover")
                leader = min(claimants)


def find_host_outages(curves: Iterable[Curve]) -> Iterator[Event]:
    """Yield an event for each time that no server reached a host. ``curves`` are views of ``up``."""
    for host, host_curves in group_by_key((labels["host"], (labels, points)) for labels, points in curves).items():
        has_answered, start_s, value = False, 0.0, UNOBSERVED
        for time_s, values in _merge_views(host_curves):
            value = values[host]
            if value == 0 and has_answered and not start_s:
                start_s = time_s
            elif value == 1:
                if start_s:
                    yield Event(start_s, f"{host} did not answer for {format_outage_duration(time_s - start_s)}")
                has_answered, start_s = True, 0.0
        if start_s:
            yield Event(start_s, f"{host} stopped answering")


def deduplicate_actions(actions: Iterable[tuple[float, str]]) -> Iterator[Event]:
    """Yield each operator action once, although every host logs it."""
    last_seen_s: dict[str, float] = {}
    for time_s, text in sorted(actions):
        if time_s - last_seen_s.get(text, float("-inf")) > DUPLICATE_WINDOW_S:
            command = re.search(r"'holdfast (release|rollback|apply|switchover)(?! --rehearse)\b", text)
            yield Event(time_s, text, command[1] if command else "")
        last_seen_s[text] = time_s


def format_outage_duration(seconds: float) -> str:
    """Format a duration in seconds or, from two minutes on, in minutes."""
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"
