"""Pure rules for a database at two sites. `test_galera_sites.py` tries them in every order of events.

The site in charge writes a heartbeat, which reaches the other site in order with all data. The last heartbeat is
marked as final. A site that has received the final heartbeat has all data, and may write next.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

from holdfast.model.site_state import Report, Term

# BEAT: write a heartbeat. OPEN: write the first one after the other site's. CLOSE: write the final one.
# FOLLOW: replicate. TURN: start replicating from where the other site took over. COPY: fetch all data again.
Step = Enum("Step", "WAIT BEAT OPEN CLOSE FOLLOW TURN COPY")
Reports = Mapping[str, Report]


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """The newest heartbeat in a database. ``origin`` is the same in all copies of the database. ``at``: Unix time."""

    number: int = 0
    site: str = ""
    term: int = 0
    final: bool = False
    origin: str = ""
    at: float = 0.0

    @property
    def token(self) -> str:
        """The identifier of a final heartbeat; "" for any other."""
        return f"{self.term}/{self.number}" if self.final else ""


@dataclass(frozen=True, slots=True)
class Lineage:
    """The origin of a site's data. It is shared by the site's members, but not replicated to the other site.

    The site last took over after its own transaction ``opened``, from the final heartbeat ``token``. It follows the
    history ``source`` after that history's transaction ``start``. Until the first transaction arrives, the other
    site's domain ends at ``stale`` in its binlog. ``copying``: a copy is being loaded, so the data is incomplete.
    """

    opened: int = 0
    token: str = ""
    source: str = ""
    start: int = 0
    stale: int = 0
    copying: bool = False


def may_write(site: str, term: Term, beat: Heartbeat, lineage: Lineage) -> bool:
    """Return whether a member whose gate is open accepts writes from clients."""
    return (beat.site, beat.term) == (site, term.number) and not beat.final and not lineage.copying


def leading_step(site: str, term: Term, beat: Heartbeat, lineage: Lineage, far: Reports) -> Step:
    """Return the next step of the site in charge. ``far`` has the reports of the other site's members."""
    if may_write(site, term, beat, lineage):
        return Step.BEAT
    if lineage.copying or beat.term > term.number:
        return Step.WAIT
    if not beat.site:
        return Step.OPEN if term.number == 1 else Step.WAIT
    given_up = term.lost and not any(report.writes for report in far.values())
    # The other site has no writes of its own, as after a restore to an earlier term.
    unchallenged = far and all(
        report.term == term.number and not report.details["history"] for report in far.values()
    )
    if beat.site != site:
        # Data with the other site's heartbeat, but without a source, comes from that site's backups.
        is_restored = unchallenged and not lineage.source
        return Step.OPEN if given_up or is_restored or (beat.final and beat.term == term.number) else Step.FOLLOW
    return Step.BEAT if given_up or (unchallenged and not beat.final) else Step.WAIT


def standby_step(site: str, term: Term, beat: Heartbeat, lineage: Lineage, writer: Report | None) -> Step:
    """Return the standby site's next step, once its members are read-only. ``writer`` is the other site's writer."""
    is_own_data = beat.site == site and not lineage.copying
    if beat.term > term.number:
        return Step.WAIT
    if is_own_data and not beat.final:
        return Step.CLOSE
    if not writer:
        return Step.WAIT
    if lineage.source == writer.details["history"]:
        return Step.FOLLOW
    return Step.TURN if is_own_data and beat.token == writer.details["token"] else Step.COPY


def check_restore(term: Term, beat: Heartbeat, lineage: Lineage, near: Reports, far: Reports) -> str:
    """Return why the site in charge must not restore data with this heartbeat and lineage, or "" if it may."""
    # A standby that does not report has a copy of this site's current data.
    origins = {report.details["origin"] for report in (far or near).values()} - {""}
    if not beat.site or origins - {beat.origin}:
        return "the data is from before the present standby site, which could not follow it: remove that site first"
    if leading_step(term.site, term, beat, lineage, far) in (Step.BEAT, Step.OPEN):
        return ""
    remedy = "choose another time" if far else "bring the other site back or give it up (site switch --lost)"
    return f"the data is from before the last site switch, and would stay read-only: {remedy}"
