"""What a database does at two sites: pure rules. `tests/test_sites_model.py` checks them in every order of events."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from holdfast.host import records
from holdfast.model.site_state import Report, Term

Reports = Mapping[str, Report]
# A member that catches up from the archive is rebuilt after this long without progress. A new segment takes up to
# 30 s to get there (archive_timeout).
STALLED_S = 120.0


@dataclass(frozen=True, slots=True)
class History:
    """The ``details`` of a member's report: where its WAL comes from.

    ``system``: the system identifier. By timeline, ``authors``: the host that wrote its heartbeats, and ``forks``:
    its parent timeline and the LSN of the fork. ``oldest``: the first LSN that the member can still stream.
    """

    system: str = ""
    authors: Mapping[str, str] = field(default_factory=dict)
    forks: Mapping[str, list[str]] = field(default_factory=dict)
    oldest: int = 0


def history(report: Report) -> History:
    """Return the history in a report. Raises Malformed."""
    return records.load(History, report.details)


def may_write(term: Term, near: Collection[str], far: Collection[str], reports: Reports) -> bool:
    """Tell whether the standby cluster of the site in charge may be promoted; ``near`` are its members.

    In a planned switch every member of the other site must be fenced, as any may have led last. And every member here
    must have all their WAL, as any may lead next.
    """
    if term.lost:
        return not any(reports[host].writes for host in far if host in reports)
    known = {host: each for host, each in reports.items() if each.term == term.number}
    if not all(host in known for host in (*near, *far)) or not all(known[host].fenced for host in far):
        return False
    return min(known[host].position for host in near) >= max(known[host].position for host in far)


def writer(term: Term, far: Reports) -> str:
    """Return the member of the other site that writes in a term, "" unless there is exactly one."""
    found = [host for host, each in far.items() if each.writes and each.term == term.number]
    return found[0] if len(found) == 1 else ""


def ahead(own: Report, far: Reports) -> str:
    """Return the fenced member of the other site that has most WAL, "" unless it has more than this one."""
    found = [host for host, each in far.items() if each.fenced and each.position > own.position]
    return max(found, key=lambda host: (far[host].position, host), default="")


def collision(own: Report, other: Report) -> str:
    """Return a timeline number that stands for different histories at two members, "" when there is none.

    Patroni and pg_rewind take equal numbers for equal histories. But each site numbers its timelines itself during a
    partition. Then the timeline began at another LSN, or at least another host wrote its heartbeats.
    """
    pairs = ((history(own).forks, history(other).forks), (history(own).authors, history(other).authors))
    return next(
        (str(each) for ours, theirs in pairs for each in ours if theirs.get(each, ours[each]) != ours[each]), ""
    )


def lacks_wal(own: Report, other: Report) -> bool:
    """Tell whether the WAL that a member needs next is gone from the one that it should follow."""
    return not own.follows and own.position[1] < history(other).oldest


def has_diverged(own: Report, other: Report) -> bool:
    """Tell whether a member has replayed WAL that is not in the history of another one."""
    (timeline, lsn), later, forks = own.position, other.position[0], history(other).forks
    while later > timeline and str(later) in forks:
        parent, fork = forks[str(later)]
        if int(parent) == timeline:
            high, low = fork.split("/")
            return lsn > (int(high, 16) << 32) + int(low, 16)
        later = min(int(parent), later - 1)
    return later < timeline


@dataclass(slots=True)
class CatchUp:
    """A member that catches up from the writer's archive: its smallest gap so far, and since when."""

    gap_bytes: int = 0
    since_s: float = 0.0

    def goes_on(self, own: Report, writer: Report, now_s: float) -> bool:
        """Note how a member is now; tell whether it needs the archive, and may still get there with it.

        Not if it needs a rewind: the WAL before the fork is not in that archive, and without it no server opens.
        """
        gap_bytes = history(writer).oldest - own.position[1]
        if gap_bytes <= 0 or has_diverged(own, writer):
            self.gap_bytes = 0
            return False
        if not self.gap_bytes or gap_bytes < self.gap_bytes:
            self.gap_bytes, self.since_s = gap_bytes, now_s
        return now_s - self.since_s <= STALLED_S
