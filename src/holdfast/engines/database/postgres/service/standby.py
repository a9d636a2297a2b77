"""The rules by which a database with two sites decides when a site may write, and whom it follows.

A *term* is a period in which one site is in charge. A member is *fenced* once it can accept no more writes. Every
member publishes a `Report` of its state; the report's ``position`` is the member's timeline and LSN.

These functions do no input or output, so that `test_sites_model.py` can check them in every order of events.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.hooks.site_state import Report, Term
from holdfast.host import records

from .wal import parse_lsn

Reports = Mapping[str, Report]
# A member that catches up from the archive is rebuilt after this long without progress. A new segment takes up to
# 30 s to reach the archive (archive_timeout).
STALLED_S = 120.0


@stored_keys(system_id="system", oldest_lsn="oldest")
@dataclass(frozen=True, slots=True)
class History:
    """The history of a member's WAL, which is sent as the ``details`` of its report.

    - ``system_id``: the database's system identifier.
    - ``authors``: for each timeline, the host that wrote it. Each leader records that in a table (`heartbeat.py`).
    - ``forks``: for each timeline, its parent timeline and the LSN at which it forked off.
    - ``oldest_lsn``: the first LSN that the member can still stream.
    """

    system_id: str = ""
    authors: Mapping[str, str] = field(default_factory=dict)
    forks: Mapping[str, list[str]] = field(default_factory=dict)
    oldest_lsn: int = 0


def parse_history(report: Report) -> History:
    """Return the history in a report. Raises MalformedError."""
    return records.load(History, report.details)


def may_write(term: Term, local_hosts: Collection[str], remote_hosts: Collection[str], reports: Reports) -> bool:
    """Return whether the site in charge, whose members are ``local_hosts``, may be promoted from a standby cluster.

    In a planned switch, every member of the other site must be fenced, because any of them may have been the last
    leader. And every local member must have all WAL of the other site, because any local member may become the next
    leader. If the other site was declared lost, it is enough that none of its members is known to accept writes.
    """
    if term.lost:
        return not any(reports[host].accepts_writes for host in remote_hosts if host in reports)
    term_reports = {host: report for host, report in reports.items() if report.term == term.number}
    if not all(host in term_reports for host in (*local_hosts, *remote_hosts)):
        return False
    if not all(term_reports[host].fenced for host in remote_hosts):
        return False
    last_remote_position = max(term_reports[host].position for host in remote_hosts)
    return min(term_reports[host].position for host in local_hosts) >= last_remote_position


def find_writer(term: Term, reports: Reports) -> str:
    """Return the member that accepts writes in a term; "" unless there is exactly one."""
    writers = [host for host, report in reports.items() if report.accepts_writes and report.term == term.number]
    return writers[0] if len(writers) == 1 else ""


def find_member_ahead(own_report: Report, remote_reports: Reports) -> str:
    """Return the fenced member of the other site with the most WAL; "" unless it has more than this member."""
    candidates = [
        host for host, report in remote_reports.items() if report.fenced and report.position > own_report.position
    ]
    return max(candidates, key=lambda host: (remote_reports[host].position, host), default="")


def find_timeline_collision(own_report: Report, other_report: Report) -> str:
    """Return a timeline number that stands for different histories on two members; "" if there is none.

    Patroni and pg_rewind assume that equal numbers mean equal histories, but during a partition each site numbers its
    own timelines. Two timelines with the same number collide if they began at different LSNs, or if different hosts
    wrote them.
    """
    own_history, other_history = parse_history(own_report), parse_history(other_report)
    pairs = ((own_history.forks, other_history.forks), (own_history.authors, other_history.authors))
    for own_values, other_values in pairs:
        for timeline in own_values:
            if timeline in other_values and other_values[timeline] != own_values[timeline]:
                return str(timeline)
    return ""


def lacks_wal(own_report: Report, other_report: Report) -> bool:
    """Return whether this member needs WAL that the other member can no longer stream."""
    _, own_lsn = own_report.position
    return not own_report.is_following and own_lsn < parse_history(other_report).oldest_lsn


def has_diverged(own_report: Report, other_report: Report) -> bool:
    """Return whether this member has replayed WAL that is not in the other member's history."""
    timeline, lsn = own_report.position
    other_timeline, _ = other_report.position
    forks = parse_history(other_report).forks
    # Follow the other member's history backwards, to the point where it left this member's timeline.
    while other_timeline > timeline and str(other_timeline) in forks:
        parent, fork_lsn = forks[str(other_timeline)]
        if int(parent) == timeline:
            return lsn > parse_lsn(fork_lsn)
        # min() ensures that the loop ends even if the history is damaged.
        other_timeline = min(int(parent), other_timeline - 1)
    return other_timeline < timeline


@dataclass(slots=True)
class CatchUp:
    """The progress of a member that catches up from the archive of the other site's writer.

    The gap is the amount of WAL between the member's position and the oldest WAL that the writer can stream.
    ``progressed_at_s`` is the monotonic time at which the gap last shrank.
    """

    smallest_gap_bytes: int = 0
    progressed_at_s: float = 0.0

    def can_continue(self, own_report: Report, writer_report: Report, now_s: float) -> bool:
        """Record the current gap; return whether the member needs the archive and can still catch up from it.

        Returns False if the member needs a rewind. A rewound server cannot start without the WAL before the fork,
        which is not in the other site's archive.
        """
        _, own_lsn = own_report.position
        gap_bytes = parse_history(writer_report).oldest_lsn - own_lsn
        if gap_bytes <= 0 or has_diverged(own_report, writer_report):
            self.smallest_gap_bytes = 0
            return False
        if not self.smallest_gap_bytes or gap_bytes < self.smallest_gap_bytes:
            self.smallest_gap_bytes, self.progressed_at_s = gap_bytes, now_s
        return now_s - self.progressed_at_s <= STALLED_S
