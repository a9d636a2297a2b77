"""The fence, which cuts this host's replica off from an old leader.

A fence consists of nftables rules and of a state file that survives a reboot. When a fence is raised (put in force),
the replication from the old leader is stopped too.

The fence cuts the connections that this host opens to two ports of the old leader:

- the database's port, so that this host's replica cannot acknowledge the old leader's commits;
- the API's port, so that an election does not wait for a request to time out.

The old leader can still connect to this host, so that it can return as a replica.
"""

import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from holdfast.common.stored_keys import stored_keys
from holdfast.host import commands, files, records
from holdfast.host.waiting import holds_within

from .settings import COMMAND_TIMEOUT_S, STATE_DIR, DatabaseSettings, table_name
from .values import Fence

NFT = "/usr/sbin/nft"
TABLE = table_name("fence")
FENCE_FILE = STATE_DIR / "fence.json"
STOP_TIMEOUT_S = 0.4


@stored_keys(leader_revision="under", promise_revision="asked", raised_at="since")
class SavedFence(NamedTuple):
    """A `Fence` as it is stored on disk, with the Unix time at which it was raised."""

    target: str
    leader_revision: int
    promise_revision: int
    raised_at: float


def load_fence() -> tuple[Fence, float] | None:
    """Return the saved fence and the Unix time at which it was raised, or None.

    An unreadable file counts as no fence. That is safe, because other hosts rely on a fence only after this host has
    recorded it in the dcs (etcd), and the watcher raises a recorded fence again.
    """
    saved_fence = records.read_or(SavedFence, FENCE_FILE, None)
    if saved_fence is None:
        return None
    return Fence(saved_fence.target, saved_fence.leader_revision, saved_fence.promise_revision), saved_fence.raised_at


def save_fence(fence: Fence, raised_at: float) -> None:
    """Save a fence so that it survives a power cut."""
    records.write(FENCE_FILE, SavedFence(fence.target, fence.leader_revision, fence.promise_revision, raised_at))


def enforce(address: str, database: DatabaseSettings) -> None:
    """Load the rules that fence ``address``, in one transaction. Raises HostError."""
    load_rules(fence_rules(address, database.port, database.api_port))


def fence_rules(address: str, port: int, api_port: int) -> str:
    """Return the nft script that fences an address."""
    comment = 'comment "holdfast-watch: an old leader gets no acknowledgement from here"'
    return (
        f"{removal_rules(TABLE)}table inet {TABLE} {{\n"
        f" chain output {{ type filter hook output priority -10; policy accept;\n"
        # A reset ends open connections and refuses new ones immediately.
        f"  ip daddr {address} tcp dport {{ {port}, {api_port} }} counter reject with tcp reset {comment}\n }}\n"
        f" chain input {{ type filter hook input priority -10; policy accept;\n"
        f"  ip saddr {address} tcp sport {port} counter drop {comment}\n }}\n}}\n"
    )


def is_enforced(address: str) -> bool:
    """Return whether the kernel has the rules against this address."""
    result = commands.run((NFT, "list", "table", "inet", TABLE), COMMAND_TIMEOUT_S)
    return result.ok and f"ip daddr {address} " in result.stdout and f"ip saddr {address} " in result.stdout


def lift() -> None:
    """Remove the rules, then the state file. Raises HostError."""
    load_rules(removal_rules(TABLE))
    files.remove(FENCE_FILE)


def removal_rules(table: str) -> str:
    """Return the nft script that removes a table, whether or not it exists."""
    return f"add table inet {table}\ndelete table inet {table}\n"


def load_rules(text: str) -> None:
    """Load rules into the kernel in one transaction. Raises HostError."""
    commands.output((NFT, "-f", "-"), COMMAND_TIMEOUT_S, stdin_data=text)


def stop_receivers(keyword: str) -> bool:
    """Stop the WAL receivers, identified by ``keyword`` in their title. Return whether they have exited.

    A receiver writes all received data to the WAL before it exits. The database then starts a new receiver, which the
    fence blocks.
    """
    pids = find_processes(keyword)
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
    return holds_within(lambda: not any(Path(f"/proc/{pid}").exists() for pid in pids), STOP_TIMEOUT_S, 0.005)


def find_processes(keyword: str) -> tuple[int, ...]:
    """Return the pids whose process title contains ``keyword``. Database processes show their job in the title."""
    pids = []
    for folder in Path("/proc").iterdir():
        # The process may have exited since it was listed.
        with suppress(OSError):
            if folder.name.isdigit() and keyword.encode() in (folder / "cmdline").read_bytes():
                pids.append(int(folder.name))
    return tuple(pid for pid in pids if pid != os.getpid())
