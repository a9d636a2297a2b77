"""Decide a site's next step with its shared folder. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum

from holdfast.host import records
from holdfast.model.site_state import Report, Term

Step = Enum("Step", "WAIT CLOSE COPY COPY_AND_OPEN OPEN")
# The last term in which a site was declared lost, and the number of passes since.
Generation = tuple[int, int]


@dataclass(frozen=True, slots=True)
class FolderState:
    """The state of a site's shared folder, common to all hosts of the site.

    ``term``: the term in which it was last opened or closed. ``follows``: the last copy in that term was complete.
    ``until``: when the last complete copy began (Unix time). ``opened``: the last term in which it was in charge.
    ``origin`` identifies the folder from which these files descend; a copy inherits it. A copy also inherits
    ``generation``, and only then does the source increment it. So a source that was rolled back is behind its copy.
    """

    term: int = 0
    is_open: bool = True
    follows: bool = False
    until: float = 0.0
    opened: int = 0
    origin: str = ""
    generation: Generation = (0, 0)

    def report(self) -> Report:
        """Return the report for the other hosts."""
        details = {"origin": self.origin, "generation": list(self.generation)}
        # A new folder is open until its first step, even at the standby site, where the gate blocks uploads.
        writes = self.is_open and self.term > 0
        return Report(self.term, writes, not self.is_open, self.follows, [self.opened], self.until, details)

    def may_copy(self, source: Report) -> bool:
        """Return whether ``source`` may replace these files. A lost and recreated folder has another origin."""
        return origin_of(source) == self.origin or self.is_new()

    def is_new(self) -> bool:
        """Return whether the folder has neither been in charge nor received a complete copy."""
        return not (self.until or self.opened)

    def is_copied(self, far: Iterable[Report]) -> bool:
        """Return whether the folder is in charge, and the other site has copied its current generation."""
        followers = [report for report in far if report.follows and origin_of(report) == self.origin]
        return self.is_open and bool(followers) and latest_generation(followers) == self.generation


def latest_generation(reports: Iterable[Report]) -> Generation:
    """Return the `FolderState.generation` of a site, some of whose hosts may report late. Raises MalformedError."""
    return max(records.load(FolderState, report.details).generation for report in reports)


def origin_of(report: Report) -> str:
    """Return the `FolderState.origin` in a report; "" for a folder that is older than this field."""
    return str(report.details.get("origin", ""))


def next_step(site: str, term: Term, state: FolderState, far: Mapping[str, Report]) -> tuple[Step, tuple[str, ...]]:
    """Return the next step, and the hosts that it may copy from. ``far`` has the other site's reports, by host.

    A copy also deletes, so its source must be the newer side: a folder that was opened in this term, or one that was
    closed in order to hand over.
    """
    is_in_charge = term.site == site
    if term.number < state.term:
        return Step.WAIT, ()
    if not is_in_charge and (state.is_open or state.term < term.number):
        return Step.CLOSE, ()
    if is_in_charge and (state.is_open or term.lost):
        return Step.WAIT if state.is_open and state.term == term.number else Step.OPEN, ()
    current_reports = {host: report for host, report in far.items() if report.term == term.number}
    sources = tuple(
        host for host, report in current_reports.items() if (report.fenced if is_in_charge else report.writes)
    )
    if not sources:
        return Step.WAIT, ()
    if not is_in_charge:
        return Step.COPY, sources
    # If a switch was reverted halfway, the other folder was never open since this one closed: no copy is needed.
    return (Step.COPY_AND_OPEN, sources) if current_reports[sources[0]].position > [state.opened] else (Step.OPEN, ())
