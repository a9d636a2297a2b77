"""Scenarios: which faults are injected when and where, and what must hold. Values only."""

import random
from dataclasses import dataclass

# What may go on meanwhile.
SWITCHOVER = "switchover"
RELEASE = "release"
BAD_RELEASE = "bad release"
APPLY = "apply"
SITE_SWITCH = "site switch"
SITE_FAILOVER = "site failover"


@dataclass(frozen=True, slots=True)
class PlannedFault:
    """One fault of a scenario.

    ``target``: a word (`targets.resolve`), "" for the fault's own. ``at_s``: seconds after the beginning, or after
    the maintenance that goes on meanwhile has begun to change something. ``hold_s``: how long it stays in force, None
    for the fault's own time.
    """

    fault: str
    target: str = ""
    at_s: float = 0.0
    hold_s: float | None = None


@dataclass(frozen=True, slots=True)
class Scenario:
    """A drill before it is run: one or more faults, and perhaps maintenance that they meet.

    ``codes``: where it stands in the catalogue of faults. ``during``: what an operator does meanwhile (the whole
    disturbance, when there is no fault): ``switchover``, ``release``, ``bad release`` (a version that does not
    start) or ``apply``; "" for nothing. ``settle_s``: how long the load goes on after the last heal before the
    cluster must be healthy. ``promise``: what must hold. ``fast``: it belongs to the suite of ten minutes.
    ``gives_up``: nobody may lead while the faults last, so writing must stop, and the promised time counts from the
    healing.
    ``stays``: nobody else may take the lead of the database.
    ``pause_s``: of maintenance alone, the longest pause that clients may feel, where it is shorter than the promised
    time to recover; and then no request at the edge may fail. 0: as promised for faults.
    ``both_sites``: it needs two sites, and has clients at both. Words for hosts always mean the site in charge.
    ``same_hosts``: words for hosts keep the meaning that they had at the beginning, even if roles move.
    ``changes_files``: a client also changes and reads files in the shared folder, if there is one.
    """

    name: str
    title: str
    faults: tuple[PlannedFault, ...] = ()
    codes: tuple[str, ...] = ()
    promise: str = "writes are back within the promised time, and nothing acknowledged is lost"
    during: str = ""
    settle_s: float = 60.0
    fast: bool = False
    gives_up: bool = False
    stays: bool = False
    pause_s: float = 0.0
    both_sites: bool = False
    same_hosts: bool = False
    changes_files: bool = False

    @property
    def loses_site(self) -> bool:
        """Whether the operator answers its one fault by giving the site up, together with its last writes."""
        return self.during == SITE_FAILOVER


def other_seed(seed: int, name: str) -> int:
    """Return the seed of one drill of a suite: the same for the same suite seed and name."""
    return random.Random(f"{seed}/{name}").randrange(1_000_000)  # noqa: S311
