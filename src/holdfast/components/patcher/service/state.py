"""The patcher's settings, which come from the design, and its state files."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, TypeVar

from holdfast.host import files, records
from holdfast.host.errors import HostError
from holdfast.model.updates import Order, Turn

T = TypeVar("T")
SETTINGS, STATE = Path("/etc/holdfast/patch"), Path("/var/lib/holdfast/patch")
LOG = STATE / "log"
# Exists from the last check before a turn until the turn ends; it blocks operators and other hosts.
CLAIM = Path("/run/holdfast-patch/turn")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
# For a command that neither downloads nor installs anything.
COMMAND_TIMEOUT_S = 120.0


class Switchover(NamedTuple):
    """The command that moves a member's leadership to another host. ``what`` describes it for the log."""

    argv: Sequence[str]
    what: str
    timeout_s: float


class Drain(NamedTuple):
    """The commands that take a member out of service (``out``) and return it (``back``)."""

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
class PatcherSettings:
    """The settings from the design. ``members``: in start order. ``probes``: the path of the file with their probes.

    ``dcs``: its endpoints by host; empty without a schedule. ``key``: the lock's key in the dcs.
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


class SavedOrder(NamedTuple):
    """The order that is being carried out, and when it was given (Unix time)."""

    order: Order
    given_s: float


class Outcome(NamedTuple):
    """How the last order ended. ``failure``: "" for success."""

    failure: str
    remedy: str
    scheduled: bool


def load_state(record_type: type[T], name: str) -> T | None:
    """Read a state file; None if it does not exist. Raises MalformedError."""
    with suppress(FileNotFoundError):
        return records.read(record_type, STATE / f"{name}.json")
    return None


def save_state(name: str, record: object) -> None:
    """Write a state file."""
    records.write(STATE / f"{name}.json", record)


def remove_state(name: str) -> None:
    """Remove a state file."""
    files.remove(STATE / f"{name}.json")


def last_turn() -> Turn:
    """Return this host's current or last turn; an empty one if it was never patched."""
    return load_state(Turn, "turn") or Turn()


@contextmanager
def flush_afterwards(name: str) -> Iterator[bool]:
    """Flush to disk after a block whose programs do not. Yields whether a power cut interrupted the last attempt."""
    boot_id = BOOT_ID.read_text()
    was_interrupted = (load_state(dict[str, str], name) or {}).get("boot", boot_id) != boot_id
    if not was_interrupted:
        save_state(name, {"boot": boot_id})
    try:
        yield was_interrupted
    except HostError:
        # After a power cut the marker stays, because the damage is not repaired yet.
        if not was_interrupted:
            _flush_and_unmark(name)
        raise
    _flush_and_unmark(name)


def _flush_and_unmark(name: str) -> None:
    files.flush(*files.SYSTEM)
    remove_state(name)


def log_progress(text: str) -> None:
    """Write a line to the journal, and to the log that `holdfast host patch` follows."""
    print(text, flush=True)
    with LOG.open("a") as file:
        file.write(f"{text}\n")
