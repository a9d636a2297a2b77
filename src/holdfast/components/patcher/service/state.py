"""What the patcher knows of its host: the facts that the design gives it, and its state on disk."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, TypeVar

from holdfast.host import files, records
from holdfast.host.errors import Failed
from holdfast.model.updates import Order, Turn

T = TypeVar("T")
SETTINGS, STATE = Path("/etc/holdfast/patch"), Path("/var/lib/holdfast/patch")
LOG = STATE / "log"
# There from the last check before a turn until its end: operators and other hosts keep off meanwhile.
CLAIM = Path("/run/holdfast-patch/turn")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
# For a command that neither downloads nor installs anything.
COMMAND_TIMEOUT_S = 120.0


class Switchover(NamedTuple):
    """The command that moves a member's lead to another host."""

    argv: Sequence[str]
    what: str
    timeout_s: float


class Drain(NamedTuple):
    """The commands that take a member out of use and bring it back."""

    out: Sequence[str]
    back: Sequence[str]
    settle_s: float


class LocalMember(NamedTuple):
    """A member of this host; see `Neighbour` in Holdfast's model."""

    name: str
    vital: bool = False
    services: Sequence[str] = ()
    roles: Sequence[str] = ()
    standby_roles: Sequence[str] = ()
    switchover: Switchover | None = None
    drain: Drain | None = None
    application: str = ""


@dataclass(frozen=True, slots=True)
class Facts:
    """What the design says. ``members``: in start order. ``probes``: the file with their probes.

    ``dcs``: its endpoints by host, none without a schedule. ``key``: that of the lock there.
    """

    host: str
    addresses: Mapping[str, str]
    port: int
    ssh_port: int
    probes: str
    dcs: Mapping[str, str]
    gateway: str
    key: str
    members: tuple[LocalMember, ...]

    @property
    def services(self) -> list[str]:
        """The services of all members, in start order."""
        return [name for member in self.members for name in member.services]


class GivenOrder(NamedTuple):
    """The order that is being carried out, and when it was given (Unix time)."""

    order: Order
    given_s: float


class Outcome(NamedTuple):
    """How the last order ended. ``failure``: "" for success."""

    failure: str
    remedy: str
    scheduled: bool


def load(kind: type[T], name: str) -> T | None:
    """Return a state file, None if there is none. Raises Malformed."""
    with suppress(FileNotFoundError):
        return records.read(kind, STATE / f"{name}.json")
    return None


def save(name: str, record: object) -> None:
    """Write a state file."""
    records.write(STATE / f"{name}.json", record)


def forget(name: str) -> None:
    """Remove a state file."""
    files.remove(STATE / f"{name}.json")


def last_turn() -> Turn:
    """Return this host's current or last turn; an empty one if it was never patched."""
    return load(Turn, "turn") or Turn()


@contextmanager
def unflushed(name: str) -> Iterator[bool]:
    """Run a block whose programs flush nothing, and flush after it. Yields whether a power cut ended it last time."""
    boot = BOOT_ID.read_text()
    cut = (load(dict[str, str], name) or {}).get("boot", boot) != boot
    if not cut:
        save(name, {"boot": boot})
    try:
        yield cut
    except Failed:
        # What a cut has left is not repaired yet.
        if not cut:
            _flushed(name)
        raise
    _flushed(name)


def _flushed(name: str) -> None:
    files.flush(*files.SYSTEM)
    forget(name)


def say(text: str) -> None:
    """Tell the journal, and an operator who follows."""
    print(text, flush=True)
    with LOG.open("a") as file:
        file.write(f"{text}\n")
