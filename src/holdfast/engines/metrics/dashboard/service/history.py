"""Recent events in the cluster: leader changes, host outages and operator actions."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise

# The labels of a metric's series, and its points as (Unix time, value).
Curve = tuple[Mapping[str, str], Sequence[tuple[float, float]]]
# An event: its Unix time and its description.
Event = tuple[float, str]
DUPLICATE_WINDOW_S = 30.0
# Roles that only one member holds at a time.
LEADER_ROLES = ("leader", "primary", "writer", "holder")


def find_leader_changes(curves: Iterable[Curve]) -> Iterator[Event]:
    """Yield an event whenever a leader role moved to another host.

    The labels of a curve name a member, a host and a role. Its points are the times at which that host had the role.
    """
    timelines: dict[tuple[str, str], dict[float, str]] = {}
    for labels, points in curves:
        if labels["role"] in LEADER_ROLES:
            timeline = timelines.setdefault((labels["member"], labels["role"]), {})
            timeline |= {time_s: labels["host"] for time_s, _ in points}
    for (member, role), timeline in timelines.items():
        for (_, previous_host), (time_s, host) in pairwise(sorted(timeline.items())):
            if host != previous_host:
                yield time_s, f"{member}: {host} is {role} now; before it was {previous_host}"


def find_host_outages(curves: Iterable[Curve], step_s: float) -> Iterator[Event]:
    """Yield an event for each outage of a host.

    The value of each point is the fraction of the time step ``step_s`` during which the host answered.
    """
    for labels, points in curves:
        start_s = downtime_s = 0.0
        for time_s, up_share in points:
            if up_share < 1 and not start_s:
                start_s = time_s
            downtime_s += (1 - up_share) * step_s
            if up_share == 1 and start_s:
                yield start_s, f"{labels['host']} did not answer for {format_outage_duration(downtime_s)}"
                start_s = downtime_s = 0.0
        if start_s:
            yield start_s, f"{labels['host']} has not answered for {format_outage_duration(downtime_s)}"


def deduplicate_actions(actions: Iterable[Event]) -> Iterator[Event]:
    """Yield each operator action once, although every host logs it."""
    last_seen_s: dict[str, float] = {}
    for time_s, text in sorted(actions):
        if time_s - last_seen_s.get(text, float("-inf")) > DUPLICATE_WINDOW_S:
            yield time_s, text
        last_seen_s[text] = time_s


def format_outage_duration(seconds: float) -> str:
    """Format a duration in seconds or, from two minutes on, in minutes."""
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"
