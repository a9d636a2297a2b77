"""Scenarios: which faults are injected when and where, and what the cluster promises. Data only."""

import random
from dataclasses import dataclass

from holdfast.common.stored_keys import stored_keys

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

    - ``target``: the affected hosts, as a name from `faults.targets` such as ``leader``; "" for the fault's default.
    - ``at_s``: the delay before the fault is injected. It counts from the start of the scenario. If the fault is
      injected during maintenance, it counts from the first change that the maintenance makes.
    - ``hold_s``: how long the fault lasts, or None for the fault's default.
    """

    fault: str
    target: str = ""
    at_s: float = 0.0
    hold_s: float | None = None


@stored_keys(
    maintenance="during",
    is_in_fast_suite="fast",
    must_refuse_writes="gives_up",
    must_keep_leader="stays",
    max_pause_s="pause_s",
    uses_both_sites="both_sites",
    keeps_targets="same_hosts",
)
@dataclass(frozen=True, slots=True)
class Scenario:
    """The definition of a drill: its faults, and optional maintenance that runs at the same time.

    - ``codes``: the kinds of failure that the drill simulates, as codes such as ``A1``; see `faults.catalogue`.
    - ``promise``: the condition that the cluster must meet.
    - ``maintenance``: the maintenance operation during which the faults are injected, such as `SWITCHOVER`; "" for
      none.
    - ``settle_s``: how long the cluster may take to become healthy after the last fault is undone.
    - ``is_in_fast_suite``: whether the drill belongs to the ten-minute suite.
    - ``must_refuse_writes``: whether the database must refuse writes while the faults last. The promised recovery
      time then counts from the moment at which the last fault is undone.
    - ``must_keep_leader``: whether the database's leader must remain the same.
    - ``max_pause_s``: the longest pause that maintenance may cause for clients, or 0 for no separate limit. If set,
      it replaces a longer promised recovery time, and no HTTP request may fail.
    - ``uses_both_sites``: whether the drill needs two sites and has clients at both. The faults' targets then
      refer to the site that takes writes.
    - ``keeps_targets``: whether a target such as ``leader`` always means the host that had this role at the start,
      even if the role has moved since.
    - ``changes_files``: whether a client also changes and reads files in the shared folder, if there is one.
    - ``crowd_s``: for how long the first application gets more visitors than it can serve; 0 for no crowd.
    """

    name: str
    title: str
    faults: tuple[PlannedFault, ...] = ()
    codes: tuple[str, ...] = ()
    promise: str = "writes are back within the promised time, and nothing acknowledged is lost"
    maintenance: str = ""
    settle_s: float = 60.0
    is_in_fast_suite: bool = False
    must_refuse_writes: bool = False
    must_keep_leader: bool = False
    max_pause_s: float = 0.0
    uses_both_sites: bool = False
    keeps_targets: bool = False
    changes_files: bool = False
    crowd_s: float = 0.0

    @property
    def loses_site(self) -> bool:
        """Whether the operator responds to the fault with a failover to the other site, which may lose writes."""
        return self.maintenance == SITE_FAILOVER


def derive_drill_seed(seed: int, name: str) -> int:
    """Derive the seed of one drill deterministically from the suite's seed and the drill's name."""
    return random.Random(f"{seed}/{name}").randrange(1_000_000)  # noqa: S311
