"""Scenarios: which faults are injected when and where, and what must hold. Values only."""

import random
from dataclasses import dataclass

# The kinds of maintenance that can run during a drill.
SWITCHOVER = "switchover"
RELEASE = "release"
BAD_RELEASE = "bad release"
APPLY = "apply"
SITE_SWITCH = "site switch"
SITE_FAILOVER = "site failover"


@dataclass(frozen=True, slots=True)
class PlannedFault:
    """One fault of a scenario.

    ``target``: a name from `faults.targets`, or "" for the fault's default. ``at_s``: seconds after the start,
    or after the first change made by the scenario's maintenance. ``hold_s``: how long the fault stays in force, or
    None for its default.
    """

    fault: str
    target: str = ""
    at_s: float = 0.0
    hold_s: float | None = None


@dataclass(frozen=True, slots=True)
class Scenario:
    """The definition of a drill: its faults, and optional maintenance that runs at the same time.

    ``codes``: its entries in the fault catalogue. ``during``: the maintenance, such as ``switchover``, ``release``,
    ``bad release`` (a version that does not start) or ``apply``; "" for none. Without faults it is the only
    disturbance. ``settle_s``: how long the load continues after the last heal before the cluster must be healthy.
    ``promise``: the condition that must hold. ``fast``: the drill belongs to the ten-minute suite.
    ``gives_up``: no member may lead while the faults last, so writes must stop, and the promised recovery time counts
    from the heal.
    ``stays``: the database leader must not change.
    ``pause_s``: for maintenance without faults, the longest pause allowed for clients, if shorter than the promised
    recovery time. No request at the edge may fail in that case. With 0, the promise for faults applies.
    ``both_sites``: the drill needs two sites and has clients at both. Targets always refer to the site in charge.
    ``same_hosts``: targets keep referring to the same hosts as at the start, even if roles move.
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
        """Whether the operator responds to the fault by abandoning the site, together with its last writes."""
        return self.during == SITE_FAILOVER


def derive_drill_seed(seed: int, name: str) -> int:
    """Derive the seed of one drill deterministically from the suite's seed and the drill's name."""
    return random.Random(f"{seed}/{name}").randrange(1_000_000)  # noqa: S311
