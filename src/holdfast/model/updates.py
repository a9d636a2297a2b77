# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Package updates: the values that the operator's side and the servers share. Servers get this file verbatim."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

PROGRAM = "/usr/local/lib/holdfast/patch"
TIMEOUT_S = 300.0
# A line of `apt-get --simulate`: name, installed version, then the new version and its origins.
_CHANGE = re.compile(r"(?:Inst|Remv) (\S+)(?: \[([^]]+)\])?(?: \((\S+) (.*))?")


@dataclass(frozen=True, slots=True)
class Update:
    """A change of one package. ``old`` is "" for a package that is added, ``new`` for one that is removed."""

    name: str
    old: str
    new: str
    origin: str = ""

    @property
    def security(self) -> bool:
        """Whether the new version is in Debian's security archive."""
        return "Debian-Security" in self.origin

    @property
    def pinned(self) -> str:
        """The new version as an argument for apt: ``name=version``."""
        return f"{self.name}={self.new}"


def read_updates(lines: Iterable[str]) -> tuple[Update, ...]:
    """Return the changes in the output of `apt-get --simulate`."""
    return tuple(Update(*match.groups("")) for line in lines if (match := _CHANGE.match(line)))


@dataclass(frozen=True, slots=True)
class Order:
    """The instruction to patch one host.

    - ``run_id``: an ID shared by all hosts that are patched together.
    - ``package_versions``: the versions to install, as ``name=version``.
    - ``scheduled``: whether the timer gave the order. The host then selects the updates itself.
    - ``roll_back``: whether the host returns to the versions that it had before its last turn.
    - ``timeout_s``: how long a gate waits, and how long an installation may produce no output.
    - ``ignored_applications``: the applications whose health is ignored.
    """

    run: str
    pinned: tuple[str, ...] = ()
    scheduled: bool = False
    back: bool = False
    timeout_s: float = TIMEOUT_S
    despite: tuple[str, ...] = ()


class Phase(StrEnum):
    """The phase of a host's `Turn`."""

    INSTALLING = "installing"
    RESTARTING = "restarting"
    RETURNING = "returning"
    DONE = "done"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class Turn:
    """One host's part of a patch run, from its first change on. It is stored on that host's disk.

    - ``is_rollback``: whether the ``updates`` are being rolled back.
    - ``rebooted``: whether the updates required a reboot.
    - ``ignored_members``: the members that were already unhealthy, so that no gate waits for them. An entry of the
      form ``MEMBER UNIT`` excuses only one unit of the member.
    - ``standby_counts``: for each component, how many members its leader could rely on before the turn.
    - ``unhealthy_applications``: the applications that were already unhealthy on some host. Gates accept them as
      degraded on every host, because a broken worker may move from one host to another.
    """

    run: str = ""
    begun_s: float = 0.0
    phase: Phase = Phase.DONE
    updates: tuple[Update, ...] = ()
    back: bool = False
    rebooted: bool = False
    excused: tuple[str, ...] = ()
    standbys: Mapping[str, int] = field(default_factory=dict)
    ailing: tuple[str, ...] = ()

    @property
    def unfinished(self) -> bool:
        """Whether the turn is under way or has failed. No other host may begin then."""
        return self.phase is not Phase.DONE


@dataclass(frozen=True, slots=True)
class Pending:
    """The work that patching would do on a host.

    - ``held_packages``: the packages whose update apt holds back.
    - ``outdated_services``: the services that still run files which an update has replaced.
    - ``reboot_reason``: why a reboot is already due; "" if none is.
    - ``last_turn``: the host's last turn.
    - ``absent_packages``: the packages that were requested by name and are not installed on the host.
    """

    updates: tuple[Update, ...] = ()
    held: tuple[str, ...] = ()
    outdated: tuple[str, ...] = ()
    reboot: str = ""
    last: Turn = field(default_factory=Turn)
    absent: tuple[str, ...] = ()

    @property
    def due(self) -> bool:
        """Whether the host needs a turn."""
        return bool(self.updates or self.outdated or self.reboot or self.last.unfinished)
