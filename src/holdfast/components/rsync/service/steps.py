"""What a site must do with its shared folder next. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum

from holdfast.host import records
from holdfast.model.site_state import Report, Term

Step = Enum("Step", "WAIT CLOSE COPY COPY_AND_OPEN OPEN")
# The last term in which a site was given up, and a count of the passes since.
Generation = tuple[int, int]


@dataclass(frozen=True, slots=True)
class State:
    """What all hosts of a site know of their folder.

    ``term``: in which it was last opened or closed. ``follows``: the last copy, made in that term, was complete.
    ``until``: when the last complete copy began (Unix time). ``opened``: the last term in which it was in charge.
    ``origin``: names the folder from which these files descend; a copy inherits it. ``generation``: a copy inherits
    that too, and only then does the source count on. So a source that has gone back in time stays behind its copy.
    """

    term: int = 0
    is_open: bool = True
    follows: bool = False
    until: float = 0.0
    opened: int = 0
    origin: str = ""
    generation: Generation = (0, 0)

    def report(self) -> Report:
        """Return what the other hosts are told."""
        details = {"origin": self.origin, "generation": list(self.generation)}
        # A new folder is open until its first step, also at the standby site, whose gate lets no upload in.
        writes = self.is_open and self.term > 0
        return Report(self.term, writes, not self.is_open, self.follows, [self.opened], self.until, details)

    def may_copy(self, source: Report) -> bool:
        """Tell whether a copy may replace these files. A folder that was lost and made again has another origin."""
        return origin_of(source) == self.origin or self.is_new()

    def is_new(self) -> bool:
        """Tell whether the folder has neither been in charge nor had a complete copy."""
        return not (self.until or self.opened)

    def is_copied(self, far: Iterable[Report]) -> bool:
        """Tell whether the folder is in charge, and the other site has copied its present generation."""
        followers = [report for report in far if report.follows and origin_of(report) == self.origin]
        return self.is_open and bool(followers) and latest_generation(followers) == self.generation


def latest_generation(reports: Iterable[Report]) -> Generation:
    """Return the `State.generation` of a site, some of whose hosts may report late. Raises Malformed."""
    return max(records.load(State, report.details).generation for report in reports)


def origin_of(report: Report) -> str:
    """Return the `State.origin` in a report; "" for a folder that is older than this field."""
    return str(report.details.get("origin", ""))


def next_step(site: str, term: Term, state: State, far: Mapping[str, Report]) -> tuple[Step, tuple[str, ...]]:
    """Return the step, and the hosts that it may copy from. ``far``: what the other site's hosts report.

    A copy also deletes, so its source must be the newer side: a folder that was opened in this term, or one that was
    closed in order to hand over.
    """
    own = term.site == site
    if term.number < state.term:
        return Step.WAIT, ()
    if not own and (state.is_open or state.term < term.number):
        return Step.CLOSE, ()
    if own and (state.is_open or term.lost):
        return Step.WAIT if state.is_open and state.term == term.number else Step.OPEN, ()
    current = {host: each for host, each in far.items() if each.term == term.number}
    sources = tuple(host for host, each in current.items() if (each.fenced if own else each.writes))
    if not sources:
        return Step.WAIT, ()
    if not own:
        return Step.COPY, sources
    # A switch that is taken back halfway: the other folder was never open since this one closed.
    return (Step.COPY_AND_OPEN, sources) if current[sources[0]].position > [state.opened] else (Step.OPEN, ())
