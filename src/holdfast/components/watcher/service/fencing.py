"""The fence: rules in the kernel, a file that outlives a reboot, and the end of what streams from the fenced host.

What it cuts is the one direction by which an old leader gets acknowledgements: connections of *this* host to the
database's port there, and to its API (whose silence would hold an election up). Connections of the fenced host to
this one stay open, so it can come back as a replica: its dcs member, its API calls, its rewind and its streaming all
begin there.
"""

import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from holdfast.host import commands, files, records
from holdfast.host.waiting import holds_within

from .settings import COMMAND_TIMEOUT_S, STATE, Database, table
from .values import Fence

NFT = "/usr/sbin/nft"
TABLE = table("fence")
FILE = STATE / "fence.json"
STOP_TIMEOUT_S = 0.4


class SavedFence(NamedTuple):
    """A `Fence` on disk. ``since``: Unix time."""

    target: str
    under: int
    asked: int
    since: float


def load() -> tuple[Fence, float] | None:
    """Return the fence that is written down and since when (seconds of the epoch); None for none.

    A file that cannot be read counts as none: the promise in the dcs brings the fence back.
    """
    saved = records.read_or(SavedFence, FILE, None)
    return (Fence(saved.target, saved.under, saved.asked), saved.since) if saved else None


def save(fence: Fence, since: float) -> None:
    """Write a fence down so that it survives a power cut."""
    records.write(FILE, SavedFence(fence.target, fence.under, fence.asked, since))


def enforce(address: str, database: Database) -> None:
    """Load the rules, in one transaction. Raises Failed."""
    load_rules(rules(address, database.port, database.api_port))


def rules(address: str, port: int, api_port: int) -> str:
    """Return the rules as nft reads them."""
    owner = 'comment "holdfast-watch: an old leader gets no acknowledgement from here"'
    return (
        f"{removal(TABLE)}table inet {TABLE} {{\n"
        f" chain output {{ type filter hook output priority -10; policy accept;\n"
        # A reset ends what is open at once, and refuses what is new at once.
        f"  ip daddr {address} tcp dport {{ {port}, {api_port} }} counter reject with tcp reset {owner}\n }}\n"
        f" chain input {{ type filter hook input priority -10; policy accept;\n"
        f"  ip saddr {address} tcp sport {port} counter drop {owner}\n }}\n}}\n"
    )


def is_enforced(address: str) -> bool:
    """Return whether the kernel has the rules against this address."""
    done = commands.run((NFT, "list", "table", "inet", TABLE), COMMAND_TIMEOUT_S)
    return done.ok and f"ip daddr {address} " in done.stdout and f"ip saddr {address} " in done.stdout


def lift() -> None:
    """Remove the rules, then what is written down. Raises Failed."""
    load_rules(removal(TABLE))
    files.remove(FILE)


def removal(table: str) -> str:
    """Return what removes a table of ours, whether it is there or not."""
    return f"add table inet {table}\ndelete table inet {table}\n"


def load_rules(text: str) -> None:
    """Load rules into the kernel in one transaction. Raises Failed."""
    commands.output((NFT, "-f", "-"), COMMAND_TIMEOUT_S, feed=text)


def stop_receivers(word: str) -> bool:
    """Stop the WAL receivers, and return whether those that ran are gone.

    What such a process has received it writes to the WAL before it ends. The engine starts another, which the fence
    turns away.
    """
    found = titled(word)
    for pid in found:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
    return holds_within(lambda: not any(Path(f"/proc/{pid}").exists() for pid in found), STOP_TIMEOUT_S, 0.005)


def titled(word: str) -> tuple[int, ...]:
    """Return the processes whose title has a word in it: what each process of the database is for stands there."""
    found = []
    for folder in Path("/proc").iterdir():
        if folder.name.isdigit() and word.encode() in _title(folder):
            found.append(int(folder.name))
    return tuple(pid for pid in found if pid != os.getpid())


def _title(folder: Path) -> bytes:
    try:
        return (folder / "cmdline").read_bytes()
    except OSError:
        return b""
