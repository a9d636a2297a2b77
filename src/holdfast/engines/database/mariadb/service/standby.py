"""Choose the next step of a database that runs at two sites.

The site in charge writes heartbeats into the database. They are replicated to the other site in commit order, along
with all other changes. When a site hands over, it marks its last heartbeat as final. So a site that has received the
final heartbeat has all data, and may write next.

A *term* is the numbered period in which one site is in charge. Each site switch begins a new term.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.hooks.site_state import Report, Term

# The steps that a site can take:
# - WAIT: do nothing.
# - WRITE_HEARTBEAT: write the next heartbeat.
# - TAKE_OVER: write this site's first heartbeat.
# - HAND_OVER: write the final heartbeat.
# - FOLLOW: replicate from the other site.
# - REVERSE_REPLICATION: start to replicate from the point at which the other site took over.
# - COPY: fetch all data again.
Step = Enum("Step", "WAIT WRITE_HEARTBEAT TAKE_OVER HAND_OVER FOLLOW REVERSE_REPLICATION COPY")
Reports = Mapping[str, Report]


@stored_keys(is_final="final", written_at="at")
@dataclass(frozen=True, slots=True)
class Heartbeat:
    """The newest heartbeat in a database.

    ``origin`` is a random id that all copies of the database share. ``written_at`` is a Unix time.
    """

    number: int = 0
    site: str = ""
    term: int = 0
    is_final: bool = False
    origin: str = ""
    written_at: float = 0.0

    @property
    def token(self) -> str:
        """An identifier of this heartbeat if it is final; otherwise ""."""
        return f"{self.term}/{self.number}" if self.is_final else ""


@stored_keys(
    takeover_number="opened",
    takeover_token="token",  # noqa: S106 (a JSON key, not a secret)
    source_history="source",
    start_number="start",
    stale_number="stale",
    is_copying="copying",
)
@dataclass(frozen=True, slots=True)
class Lineage:
    """Where a site's data comes from. The site's members share it, but it is not replicated to the other site.

    - ``takeover_number``: this site's last transaction before it last took over.
    - ``takeover_token``: the `Heartbeat.token` of the other site's final heartbeat at that takeover.
    - ``source_history``: the id of the transaction history that this site replicates from the other site, or "".
    - ``start_number``: the transaction of that history after which replication starts.
    - ``stale_number``: the other site's newest transaction that was already in this site's binlog when replication
      began. Until a newer one appears there, nothing has been replicated yet.
    - ``is_copying``: a dump is being loaded, so the data is incomplete.
    """

    takeover_number: int = 0
    takeover_token: str = ""
    source_history: str = ""
    start_number: int = 0
    stale_number: int = 0
    is_copying: bool = False


def may_write(site: str, term: Term, heartbeat: Heartbeat, lineage: Lineage) -> bool:
    """Return whether ``site`` has taken over in this term, and has neither handed over nor begun to load a dump.

    Clients may then write, provided that the site is in charge. The caller must check that.
    """
    return (
        (heartbeat.site, heartbeat.term) == (site, term.number) and not heartbeat.is_final and not lineage.is_copying
    )


def count_margins(site: str, term: Term, heartbeat: Heartbeat) -> int:
    """Return by how many margins (`host/counters.py`) ``site`` must advance its ids before its next heartbeat."""
    # A heartbeat of this term shows that this site has taken over already, or that the other one has handed over.
    if not term.lost or heartbeat.term == term.number:
        return 0
    # If this site has not followed the lost one, it lacks the margin that the lost one skipped when it took over.
    return 2 if heartbeat.site == site else 1


def leading_step(site: str, term: Term, heartbeat: Heartbeat, lineage: Lineage, remote_reports: Reports) -> Step:
    """Return the next step of the site in charge. ``remote_reports`` are those of the other site's members."""
    if may_write(site, term, heartbeat, lineage):
        return Step.WRITE_HEARTBEAT
    if lineage.is_copying or heartbeat.term > term.number:
        return Step.WAIT
    if not heartbeat.site:
        return Step.TAKE_OVER if term.number == 1 else Step.WAIT
    is_other_site_lost = term.lost and not any(report.accepts_writes for report in remote_reports.values())
    # True if the other site reports the current term, and has made no writes of its own. This site may then resume
    # writing even with a heartbeat of an earlier term. A restore can bring back such a heartbeat.
    has_no_remote_writes = remote_reports and all(
        report.term == term.number and not report.details["history"] for report in remote_reports.values()
    )
    if heartbeat.site != site:
        # If the data has the other site's heartbeat although this site does not replicate from there, the data was
        # restored from the other site's backups.
        is_restored = has_no_remote_writes and not lineage.source_history
        is_handed_over = heartbeat.is_final and heartbeat.term == term.number
        return Step.TAKE_OVER if is_other_site_lost or is_restored or is_handed_over else Step.FOLLOW
    may_resume = is_other_site_lost or (has_no_remote_writes and not heartbeat.is_final)
    return Step.WRITE_HEARTBEAT if may_resume else Step.WAIT


def standby_step(site: str, term: Term, heartbeat: Heartbeat, lineage: Lineage, writer: Report | None) -> Step:
    """Return the standby site's next step, once its members are read-only.

    ``writer`` is the report of the other site's member that takes writes, or None if there is none.
    """
    is_own_data = heartbeat.site == site and not lineage.is_copying
    if heartbeat.term > term.number:
        return Step.WAIT
    if is_own_data and not heartbeat.is_final:
        return Step.HAND_OVER
    if not writer:
        return Step.WAIT
    if lineage.source_history == writer.details["history"]:
        return Step.FOLLOW
    # If the other site took over at this site's final heartbeat, both had the same data then, and no copy is needed.
    return Step.REVERSE_REPLICATION if is_own_data and heartbeat.token == writer.details["token"] else Step.COPY


def check_restore(
    term: Term, heartbeat: Heartbeat, lineage: Lineage, local_reports: Reports, remote_reports: Reports
) -> str:
    """Return why the site in charge must not restore data with this heartbeat and lineage, or "" if it may."""
    # If the standby site does not report, assume that it has a copy of this site's current data.
    origins = {report.details["origin"] for report in (remote_reports or local_reports).values()} - {""}
    if not heartbeat.site or origins - {heartbeat.origin}:
        return (
            "the data to restore is older than the present standby site, which could not replicate it: "
            "remove the standby site first"
        )
    if leading_step(term.site, term, heartbeat, lineage, remote_reports) in (Step.WRITE_HEARTBEAT, Step.TAKE_OVER):
        return ""
    remedy = (
        "choose another recovery target"
        if remote_reports
        else "bring the other site back, or declare it lost with holdfast site switch --lost"
    )
    return f"the data is from before the last site switch, and would stay read-only: {remedy}"
