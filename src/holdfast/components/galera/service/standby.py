"""What a database does at two sites: pure rules. `tests/test_galera_sites.py` tries them in every order of events.

The site in charge writes a heartbeat, which reaches the other site in order with all data. The last one is marked as
final. Whoever has that one has everything, and may write next.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

from holdfast.model.site_state import Report, Term

# BEAT: write a heartbeat. OPEN: the first one after the other site's. CLOSE: the final one.
# FOLLOW: replicate. TURN: begin to, from where the other site took over. COPY: fetch all data again.
Step = Enum("Step", "WAIT BEAT OPEN CLOSE FOLLOW TURN COPY")
Reports = Mapping[str, Report]


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """The newest heartbeat in a database. ``origin``: the same in all copies of it. ``at``: Unix time."""

    number: int = 0
    site: str = ""
    term: int = 0
    final: bool = False
    origin: str = ""
    at: float = 0.0

    @property
    def token(self) -> str:
        """The name of a final heartbeat; "" for any other."""
        return f"{self.term}/{self.number}" if self.final else ""


@dataclass(frozen=True, slots=True)
class Lineage:
    """Where a site's data come from. All its members know this; it does not travel to the other site.

    It last took over after its own transaction ``opened``, from the final heartbeat ``token``. It follows the history
    ``source`` from that one's transaction ``start`` on; until the first one arrives, its binlog ends at ``stale``.
    ``copying``: the data are not whole.
    """

    opened: int = 0
    token: str = ""
    source: str = ""
    start: int = 0
    stale: int = 0
    copying: bool = False


def may_write(site: str, term: Term, beat: Heartbeat, lineage: Lineage) -> bool:
    """Tell whether a member whose gate is open takes writes of clients."""
    return (beat.site, beat.term) == (site, term.number) and not beat.final and not lineage.copying


def leading_step(site: str, term: Term, beat: Heartbeat, lineage: Lineage, far: Reports) -> Step:
    """Return what the site in charge does next. ``far``: what the members of the other one report."""
    if may_write(site, term, beat, lineage):
        return Step.BEAT
    if lineage.copying or beat.term > term.number:
        return Step.WAIT
    if not beat.site:
        return Step.OPEN if term.number == 1 else Step.WAIT
    given_up = term.lost and not any(each.writes for each in far.values())
    # As after a restore to an earlier term: the other site has nothing of its own.
    unchallenged = far and all(each.term == term.number and not each.details["history"] for each in far.values())
    if beat.site != site:
        # Data that follow nobody, with the other site's heartbeat, come from that site's backups.
        is_restored = unchallenged and not lineage.source
        return Step.OPEN if given_up or is_restored or (beat.final and beat.term == term.number) else Step.FOLLOW
    return Step.BEAT if given_up or (unchallenged and not beat.final) else Step.WAIT


def standby_step(site: str, term: Term, beat: Heartbeat, lineage: Lineage, writer: Report | None) -> Step:
    """Return what the standby site does next, once its members are read-only. ``writer``: at the other site."""
    own = beat.site == site and not lineage.copying
    if beat.term > term.number:
        return Step.WAIT
    if own and not beat.final:
        return Step.CLOSE
    if not writer:
        return Step.WAIT
    if lineage.source == writer.details["history"]:
        return Step.FOLLOW
    return Step.TURN if own and beat.token == writer.details["token"] else Step.COPY


def check_restore(term: Term, beat: Heartbeat, lineage: Lineage, near: Reports, far: Reports) -> str:
    """Return why the site in charge must not restore data with this heartbeat and lineage, or "" if it may."""
    # A silent standby has a copy of what this site has now.
    origins = {report.details["origin"] for report in (far or near).values()} - {""}
    if not beat.site or origins - {beat.origin}:
        return "the data is from before the present standby site, which could not follow it: remove that site first"
    if leading_step(term.site, term, beat, lineage, far) in (Step.BEAT, Step.OPEN):
        return ""
    remedy = "choose another time" if far else "bring the other site back or give it up (site switch --lost)"
    return f"the data is from before the last site switch, and would stay read-only: {remedy}"
