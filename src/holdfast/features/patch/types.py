"""Package updates: the values that the operator's computer and the servers exchange.

Hosts are patched one at a time, each in its *turn*. A *health gate* is a wait until the cluster is healthy again.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from holdfast.common.stored_keys import stored_keys

PROGRAM = "/usr/local/lib/holdfast/patch"
TIMEOUT_S = 300.0
# A line of `apt-get --simulate`: name, installed version, then the new version and its origins.
_CHANGE = re.compile(r"(?:Inst|Remv) (\S+)(?: \[([^]]+)\])?(?: \((\S+) (.*))?")


@dataclass(frozen=True, slots=True)
class Update:
    """A change of one package from the version ``old`` to the version ``new``.

    ``old`` is "" if the package is being added, and ``new`` is "" if it is being removed.
    """

    name: str
    old: str
    new: str
    origin: str = ""

    @property
    def is_security_update(self) -> bool:
        """Whether the new version is in Debian's security archive."""
        return "Debian-Security" in self.origin

    @property
    def apt_argument(self) -> str:
        """The new version as an argument for apt: ``name=version``."""
        return f"{self.name}={self.new}"


def read_updates(lines: Iterable[str]) -> tuple[Update, ...]:
    """Return the changes in the output of `apt-get --simulate`."""
    return tuple(Update(*match.groups("")) for line in lines if (match := _CHANGE.match(line)))


@stored_keys(run_id="run", package_versions="pinned", roll_back="back", ignored_applications="despite")
@dataclass(frozen=True, slots=True)
class PatchOrder:
    """The instruction to patch one host.

    - ``run_id``: an ID shared by all hosts that are patched together.
    - ``package_versions``: the versions to install, as ``name=version``.
    - ``scheduled``: whether the timer gave the order. The host then selects the updates itself.
    - ``roll_back``: whether the host returns to the versions that it had before it was last patched (see `Turn`).
    - ``timeout_s``: the time limit of a health gate. It also limits how long an installation may run without output.
    - ``ignored_applications``: the applications whose health is ignored.
    """

    run_id: str
    package_versions: tuple[str, ...] = ()
    scheduled: bool = False
    roll_back: bool = False
    timeout_s: float = TIMEOUT_S
    ignored_applications: tuple[str, ...] = ()


class Phase(StrEnum):
    """The phase of a host's `Turn`."""

    INSTALLING = "installing"
    RESTARTING = "restarting"
    # The host is returning to service.
    RETURNING = "returning"
    DONE = "done"
    FAILED = "failed"


@stored_keys(
    run_id="run",
    is_rollback="back",
    ignored_members="excused",
    standby_counts="standbys",
    unhealthy_applications="ailing",
)
@dataclass(frozen=True, slots=True)
class Turn:
    """One host's part of a patch run, from its first change on. It is stored on that host's disk.

    - ``is_rollback``: whether the ``updates`` are being rolled back.
    - ``rebooted``: whether the updates required a reboot.
    - ``ignored_members``: the members that were already unhealthy before the turn. No health gate waits for them. An
      entry of the form ``MEMBER UNIT`` ignores only that one unit of the member.
    - ``standby_counts``: for each component, how many standbys were ready for a failover before the turn.
    - ``unhealthy_applications``: the applications that were already unhealthy on some host. Health gates let
      them be degraded on any host, because a broken worker may move from one host to another.
    - ``cut_work``: what the drains have said about requests that they could not wait for.
    """

    run_id: str = ""
    begun_s: float = 0.0
    phase: Phase = Phase.DONE
    updates: tuple[Update, ...] = ()
    is_rollback: bool = False
    rebooted: bool = False
    ignored_members: tuple[str, ...] = ()
    standby_counts: Mapping[str, int] = field(default_factory=dict)
    unhealthy_applications: tuple[str, ...] = ()
    cut_work: tuple[str, ...] = ()

    @property
    def unfinished(self) -> bool:
        """Whether the turn is under way or has failed. No other host may begin then."""
        return self.phase is not Phase.DONE


@stored_keys(
    held_packages="held",
    outdated_services="outdated",
    reboot_reason="reboot",
    last_turn="last",
    absent_packages="absent",
)
@dataclass(frozen=True, slots=True)
class PendingUpdates:
    """The work that patching would do on a host.

    - ``held_packages``: the packages whose update apt holds back.
    - ``outdated_services``: the services that still use the old version of an updated file.
    - ``reboot_reason``: why a reboot is already due; "" if none is.
    - ``last_turn``: the host's last turn.
    - ``absent_packages``: the packages that were requested by name and are not installed on the host.
    """

    updates: tuple[Update, ...] = ()
    held_packages: tuple[str, ...] = ()
    outdated_services: tuple[str, ...] = ()
    reboot_reason: str = ""
    last_turn: Turn = field(default_factory=Turn)
    absent_packages: tuple[str, ...] = ()

    @property
    def is_due(self) -> bool:
        """Whether the host needs a turn."""
        return bool(self.updates or self.outdated_services or self.reboot_reason or self.last_turn.unfinished)
