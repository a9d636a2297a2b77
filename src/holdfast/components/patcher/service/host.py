# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""What the other modules share: the facts of this host, its records on the disk, and running commands."""

import json
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from holdfast.host import files

SETTINGS, STATE = Path("/etc/holdfast/patch"), Path("/var/lib/holdfast/patch")
LOG = STATE / "log"
# There from the last look before a turn until its end: operators and other hosts keep off meanwhile.
CLAIM = Path("/run/holdfast-patch/turn")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
Data = dict[str, Any]


class Failed(Exception):
    """The work cannot go on; the message says why."""


@dataclass(frozen=True, slots=True)
class LocalMember:
    """A member of this host; see `Neighbour` in Holdfast's model."""

    name: str
    vital: bool = False
    services: Sequence[str] = ()
    roles: Sequence[str] = ()
    standby_roles: Sequence[str] = ()
    handover: Data | None = None
    drain: Data | None = None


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


def read_facts() -> Facts:
    """Return the facts of this host."""
    data = json.loads((SETTINGS / "facts.json").read_text())
    return Facts(**data | {"members": tuple(LocalMember(**each) for each in data["members"])})


def load(name: str) -> Data:
    """Return a record; {} when there is none."""
    try:
        return dict(json.loads((STATE / f"{name}.json").read_text()))
    except FileNotFoundError:
        return {}


def save(name: str, record: Data) -> None:
    """Write a record so that a power cut leaves the old or the new one."""
    files.replace(STATE / f"{name}.json", json.dumps(record) + "\n")


def forget(name: str) -> None:
    """Remove a record."""
    files.remove(STATE / f"{name}.json")


@contextmanager
def unflushed(name: str) -> Iterator[bool]:
    """Run a block whose programs flush nothing, and flush after it. Yields whether a power cut ended it last time."""
    boot = BOOT_ID.read_text()
    cut = load(name).get("boot", boot) != boot
    if not cut:
        save(name, {"boot": boot})
    try:
        yield cut
    except Failed:
        # What a cut has left is not mended yet.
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


def run(*argv: str, timeout_s: float = 120.0, cwd: Path | None = None, check: bool = True) -> str:
    """Return the output of a command. Raises Failed with its last words."""
    try:
        done = subprocess.run(
            argv, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", timeout=timeout_s, cwd=cwd
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Failed(str(error)) from error
    if check and done.returncode:
        words = " / ".join((done.stderr or done.stdout).strip().splitlines()[-6:])
        raise Failed(f"{' '.join(argv[:3])}: exit code {done.returncode}: {words}")
    return done.stdout
