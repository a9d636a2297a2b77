"""The patcher's settings, which come from the design, and its state files."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, TypeVar

from holdfast.common.stored_keys import stored_keys
from holdfast.features.patch.types import PatchOrder, Turn
from holdfast.host import files, records
from holdfast.host.errors import HostError

T = TypeVar("T")
SETTINGS_FOLDER, STATE_FOLDER = Path("/etc/holdfast/patch"), Path("/var/lib/holdfast/patch")
LOG_FILE = STATE_FOLDER / "log"
# Hosts are patched one at a time; the patching of one host is its *turn*. This file exists from just before this
# host's turn until the turn ends. While it exists, operators and other hosts do not begin a change.
CLAIM_FILE = Path("/run/holdfast-patch/turn")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
# The timeout for a command that neither downloads nor installs anything.
COMMAND_TIMEOUT_S = 120.0
# How long to wait for a service to stop. This limit is only a last resort: systemd enforces each service's own stop
# timeout, which for workers may be hours.
STOP_TIMEOUT_S = 86400.0


@stored_keys(description="what")
class Switchover(NamedTuple):
    """The command that moves a member's leadership to another host, with a description for the log."""

    argv: Sequence[str]
    description: str
    timeout_s: float


@stored_keys(drain_argv="out", undrain_argv="back")
class Drain(NamedTuple):
    """The commands that take a member out of service and return it. See `Drain` in `core/contract/context.py`."""

    drain_argv: Sequence[str]
    undrain_argv: Sequence[str]
    settle_s: float
    waits_s: float = 0.0


class Migration(NamedTuple):
    """The command to run after an update of an application's package. See `Once` in `core/contract/parts.py`."""

    package: str
    argv: Sequence[str]
    timeout_s: float
    pending_file: str


class LocalMember(NamedTuple):
    """A component that runs on this host. `Neighbour` in `core/contract/context.py` describes the fields."""

    name: str
    vital: bool = False
    services: Sequence[str] = ()
    roles: Sequence[str] = ()
    standby_roles: Sequence[str] = ()
    switchover: Switchover | None = None
    drain: Drain | None = None
    application: str = ""
    guard_unit: str = ""
    migration: Migration | None = None


@stored_keys(probes_file="probes", dcs_endpoints="dcs", lock_key="key")
@dataclass(frozen=True, slots=True)
class PatcherSettings:
    """The patcher's settings, which come from the design.

    - ``host``: this host's name.
    - ``addresses``: the address of every host, by name.
    - ``port``: the port for queries between hosts.
    - ``probes_file``: the file with the probes of this host's members.
    - ``dcs_endpoints``: the endpoint of each dcs member, by host; empty if patching is not scheduled.
    - ``gateway``: the path prefix of the dcs's HTTP API.
    - ``lock_key``: the key of the patch lock in the dcs.
    - ``members``: this host's members, in start order.
    """

    host: str
    addresses: Mapping[str, str]
    port: int
    ssh_port: int
    probes_file: str
    dcs_endpoints: Mapping[str, str]
    gateway: str
    lock_key: str
    members: tuple[LocalMember, ...]

    @property
    def services(self) -> list[str]:
        """The services of all members, in start order."""
        return [name for member in self.members for name in member.services]


@stored_keys(request="order", requested_at="given_s")
class SavedRequest(NamedTuple):
    """The patch request that is being carried out, and when it was made (Unix time)."""

    request: PatchOrder
    requested_at: float


class Outcome(NamedTuple):
    """How the last patch request ended. ``failure`` is the error message, or "" for success."""

    failure: str
    remedy: str
    scheduled: bool


def load_state(record_type: type[T], name: str) -> T | None:
    """Read a state file; None if it does not exist. Raises MalformedError."""
    with suppress(FileNotFoundError):
        return records.read(record_type, STATE_FOLDER / f"{name}.json")
    return None


def save_state(name: str, record: object) -> None:
    """Write a state file."""
    records.write(STATE_FOLDER / f"{name}.json", record)


def remove_state(name: str) -> None:
    """Remove a state file."""
    files.remove(STATE_FOLDER / f"{name}.json")


def last_turn() -> Turn:
    """Return this host's current or last turn; an empty one if it was never patched."""
    return load_state(Turn, "turn") or Turn()


@contextmanager
def flush_afterwards(name: str) -> Iterator[bool]:
    """Flush the disks after a ``with`` block that runs programs which do not flush their own writes.

    Until that flush, the state file ``name`` exists as a marker, and holds the boot ID. A marker from an earlier boot
    means that a power cut interrupted the previous attempt. Yields True if there is such a marker.
    """
    boot_id = BOOT_ID.read_text()
    marker = load_state(dict[str, str], name) or {}
    was_interrupted = "boot" in marker and marker["boot"] != boot_id
    if not was_interrupted:
        save_state(name, {"boot": boot_id})
    try:
        yield was_interrupted
    except HostError:
        # After a power cut, the marker stays until an attempt succeeds.
        if not was_interrupted:
            _flush_and_unmark(name)
        raise
    _flush_and_unmark(name)


def _flush_and_unmark(name: str) -> None:
    files.flush(*files.SYSTEM_FOLDERS)
    remove_state(name)


def log_progress(text: str) -> None:
    """Write a line to the journal, and to the log that `holdfast host patch` follows."""
    print(text, flush=True)
    with LOG_FILE.open("a") as file:
        file.write(f"{text}\n")
