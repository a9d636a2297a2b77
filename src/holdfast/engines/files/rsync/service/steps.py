"""Decide what a site does next with its shared folder: wait, close it, copy the other site's, or open it.

Applications can enter an open folder, but not a closed one. A folder is open at the *site in charge*, which takes the
writes, and closed at the standby site. A *term* is a numbered period in which one site is in charge. ``Term.lost``
means that the term began with a forced failover. This module does no I/O.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.hooks.site_state import Report, Term
from holdfast.host import records

Step = Enum("Step", "WAIT CLOSE COPY COPY_AND_OPEN OPEN")
# A folder's version: the last term that began with a forced failover, and a counter that restarts at 0 in that term.
Generation = tuple[int, int]


@stored_keys(is_following="follows", copied_until="until", last_open_term="opened")
@dataclass(frozen=True, slots=True)
class FolderState:
    """The state of a site's shared folder, common to all hosts of the site.

    - ``term``: the term in which the folder was last opened or closed.
    - ``is_following``: the last copy from the other site during ``term`` was complete.
    - ``copied_until``: when the last complete copy began (Unix time).
    - ``last_open_term``: the last term in which this site was in charge.
    - ``origin``: a random id that a newly created folder gets. A site that copies a folder adopts its origin.
    - ``generation``: a version number, which a site also adopts when it copies. The site in charge increments it
      only after the other site has adopted it. So a source with a lower generation than its copy must have been
      rolled back.
    """

    term: int = 0
    is_open: bool = True
    is_following: bool = False
    copied_until: float = 0.0
    last_open_term: int = 0
    origin: str = ""
    generation: Generation = (0, 0)

    def report(self) -> Report:
        """Return the report for the other hosts."""
        details = {"origin": self.origin, "generation": list(self.generation)}
        # A new folder (term 0) is open even at the standby site. It is not reported as accepting writes, because the
        # applications at that site do not run.
        return Report(
            self.term,
            accepts_writes=self.is_open and self.term > 0,
            fenced=not self.is_open,
            is_following=self.is_following,
            position=[self.last_open_term],
            complete_until=self.copied_until,
            details=details,
        )

    def may_copy(self, source: Report) -> bool:
        """Return whether the folder that ``source`` reports on may replace this folder's files.

        It may if both have the same origin, or if this folder is new. A folder that was lost and created again has
        another origin, so it cannot wipe out the only remaining copy.
        """
        return origin_of(source) == self.origin or self.is_new()

    def is_new(self) -> bool:
        """Return whether the folder has never been opened in any term, and has never received a complete copy."""
        return not (self.copied_until or self.last_open_term)

    def is_copied(self, remote_reports: Iterable[Report]) -> bool:
        """Return whether the folder is open, and the other site has copied its current generation."""
        followers = [report for report in remote_reports if report.is_following and origin_of(report) == self.origin]
        return self.is_open and bool(followers) and latest_generation(followers) == self.generation


def latest_generation(reports: Iterable[Report]) -> Generation:
    """Return the highest `FolderState.generation` in the reports of a site's hosts. Raises MalformedError.

    The reports can differ, because some hosts may report late.
    """
    return max(records.load(FolderState, report.details).generation for report in reports)


def origin_of(report: Report) -> str:
    """Return the `FolderState.origin` in a report; "" if the folder was created before that field existed."""
    return str(report.details.get("origin", ""))


def next_step(
    site: str, term: Term, state: FolderState, remote_reports: Mapping[str, Report]
) -> tuple[Step, tuple[str, ...]]:
    """Return the next step, and the hosts that it may copy from. ``remote_reports`` is keyed by host.

    Copying also deletes files, so the source must have the newer data. The standby site therefore copies only from a
    folder that was opened in this term. A site that takes over copies only from a folder that has been closed.
    """
    is_in_charge = term.site == site
    if term.number < state.term:
        return Step.WAIT, ()
    if not is_in_charge and (state.is_open or state.term < term.number):
        return Step.CLOSE, ()
    if is_in_charge and (state.is_open or term.lost):
        is_up_to_date = state.is_open and state.term == term.number
        return (Step.WAIT if is_up_to_date else Step.OPEN), ()
    current_reports = {host: report for host, report in remote_reports.items() if report.term == term.number}
    if is_in_charge:
        sources = tuple(host for host, report in current_reports.items() if report.fenced)
    else:
        sources = tuple(host for host, report in current_reports.items() if report.accepts_writes)
    if not sources:
        return Step.WAIT, ()
    if not is_in_charge:
        return Step.COPY, sources
    # This site is taking over. It copies only if the other folder was open more recently than this one, which is not
    # the case if a switch was reverted halfway. A report's ``position`` holds that site's ``last_open_term``.
    if current_reports[sources[0]].position > [state.last_open_term]:
        return Step.COPY_AND_OPEN, sources
    return Step.OPEN, ()
