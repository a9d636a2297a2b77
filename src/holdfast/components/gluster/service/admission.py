"""Compare a brick with the others before it is served, because its disk may have been reverted to a snapshot.

The engine marks the changes that a brick misses while it is offline, but not data that it once had and has lost. This
module gives such entries the same marks. Clients then read them only from other bricks, and self-heal replaces them.
"""

import os
import stat
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from holdfast.host import files, peers
from holdfast.host.errors import HostError
from holdfast.host.waiting import retry_call

from .entries import Entry, last_served_at, locate, read_entry, skip_if_gone, walk
from .facts import HELD_BACK_FILE, STATE, facts
from .handles import gfid_of
from .healing import INDEX, MARK_PREFIX, PendingCounters, mark_of
from .preserving import preserve
from .staleness import choose_sources
from .volume import brick_hosts, has_volume_id, is_serving
from .witness import Witness, WitnessRequest, ask_witness

# Missing during an update from 1.0.0, until another server can answer; or removed by an operator.
REQUIRED_MARKER = STATE / "comparison-required"
CLOCK_TOLERANCE_S = 24 * 3600
# After the timeout systemd restarts the unit. During the grace period, servers that boot together wait for the last.
TIMEOUT_S, GRACE_S, RETRY_S = 30.0, 10.0, 1.0


@dataclass(frozen=True, slots=True)
class StaleEntry:
    """An outdated entry: this brick's version, the other bricks' versions, and the mark each source must set."""

    local: Entry
    others: Mapping[Witness, Entry]
    sources: Mapping[Witness, PendingCounters]

    def is_superseded(self) -> bool:
        """Return whether an application has changed the entry since this brick's version."""
        return all(self.others[peer].changed_ns > self.local.changed_ns for peer in self.sources)


def admit() -> None:
    """Return when this server's brick may be served. Raises HostError if no other server can vouch for it."""
    cluster = facts()
    hosts = (cluster.servers.keys() & (brick_hosts() or cluster.servers.keys())) - {cluster.own}
    if hosts and has_volume_id() and not is_serving():
        attempt = partial(_compare, Path(cluster.copy).resolve(), hosts, time.monotonic() + GRACE_S)
        try:
            retry_call(
                attempt, (HostError, *peers.PEER_ERRORS), TIMEOUT_S if REQUIRED_MARKER.exists() else 0, RETRY_S
            )
        except (HostError, *peers.PEER_ERRORS) as error:
            if REQUIRED_MARKER.exists():
                files.replace(HELD_BACK_FILE, str(error))
                raise HostError(f"the brick is held back, as it may be out of date: {error}") from error
            print(f"the brick starts without a comparison: {error}")
            files.remove(HELD_BACK_FILE)
            return
    files.remove(HELD_BACK_FILE)
    if not REQUIRED_MARKER.exists():
        files.replace(REQUIRED_MARKER, "")


def require_comparison() -> None:
    """Make the comparison mandatory for later starts, as soon as another server can answer."""
    if not REQUIRED_MARKER.exists():
        answers, _ = peers.query_peers(
            facts().servers.keys() - {facts().own}, lambda host: ask_witness(host, WitnessRequest(host))
        )
        if answers:
            files.replace(REQUIRED_MARKER, "")


def _compare(brick: Path, hosts: Collection[str], grace_deadline: float) -> None:
    answers, errors = peers.query_peers(hosts, partial(_fetch_changes, brick))
    listings = {peer: entries for peer, entries in answers.values() if peer.brick}
    may_be_booting = time.monotonic() < grace_deadline and not any(peer.is_serving for peer in listings)
    if errors and (not listings or may_be_booting):
        raise HostError("; ".join(f"{host} does not answer ({reason})" for host, reason in sorted(errors.items())))
    stale = []
    for gfid in {gfid for entries in listings.values() for gfid in entries}:
        local_entry = read_entry(brick, locate(brick, gfid))
        others = {peer: entries[gfid] for peer, entries in listings.items() if gfid in entries}
        if sources := choose_sources(local_entry, others):
            stale.append(StaleEntry(local_entry, others, sources))
    replaced = _replaced_paths(brick, stale)
    if not preserve(brick, {facts().own: (brick, replaced)}):
        stale = [entry for entry in stale if entry.is_superseded()]
        replaced = _replaced_paths(brick, stale)
    # This side first: after an interruption, the next comparison finds only what the others have not marked.
    for folder in (brick / path for path in replaced if stat.S_ISDIR((brick / path).lstat().st_mode)):
        _unlist_deleted(brick, folder)
    for entry in stale:
        _request_heal(brick, entry)
    files.flush(brick)
    for host, (peer, _) in answers.items():
        lacks = {entry.local.gfid: entry.sources[peer] for entry in stale if peer in entry.sources}
        if lacks and not ask_witness(host, WitnessRequest(facts().own, lacks=lacks)).brick:
            raise HostError(f"{host} has lost its brick")
    print(f"the brick was compared with {' and '.join(sorted(answers))}: {len(stale)} entries were out of date")


def _fetch_changes(brick: Path, host: str) -> tuple[Witness, dict[str, Entry]]:
    """Return a host's witness and changed entries by gfid, except identical files and entries missing here."""
    entries = {}

    def collect(entry: Entry) -> None:
        with skip_if_gone():
            local_entry = read_entry(brick, locate(brick, entry.gfid))
            if entry != local_entry or entry.children is not None:
                entries[entry.gfid] = entry

    return ask_witness(host, WitnessRequest(facts().own, last_served_at(brick) - CLOCK_TOLERANCE_S), collect), entries


def _replaced_paths(brick: Path, stale: Collection[StaleEntry]) -> list[Path]:
    """Return the files that self-heal will overwrite, and the files and directories that it will delete."""
    present = {gfid for entry in stale for peer in entry.sources for gfid in _child_gfids(entry.others[peer])}
    replaced = {gfid for entry in stale for gfid in _child_gfids(entry.local)} - present
    replaced |= {entry.local.gfid for entry in stale if entry.local.size_bytes}
    if not replaced:
        return []
    paths = []
    for path, _ in walk(brick):
        with skip_if_gone():
            if gfid_of(path) in replaced:
                paths.append(Path(path).relative_to(brick))
    return paths


def _child_gfids(entry: Entry) -> Collection[str]:
    return (entry.children or {}).values()


def _unlist_deleted(brick: Path, folder: Path) -> None:
    """Remove a deleted directory's contents from the index: self-heal deletes them only once the index is empty."""
    for path, _ in walk(folder):
        with skip_if_gone():
            (brick / INDEX / gfid_of(path)).unlink()


def _request_heal(brick: Path, entry: StaleEntry) -> None:
    """Clear this brick's marks against the other bricks, and add the entry to this server's self-heal index.

    A running brick process never drops an index entry that it has not created, so the sources get none.
    """
    gfid = entry.local.gfid
    path = locate(brick, gfid)
    for name in os.listxattr(path, follow_symlinks=False):
        if name.startswith(MARK_PREFIX):
            os.setxattr(path, name, PendingCounters().pack(), follow_symlinks=False)
    # Self-heal may copy a directory from a brick that has not marked it. It compares all names only if that brick or
    # this one has a data counter (`afr_need_full_heal`).
    for asker in {peer.asker for peer, lacking in entry.sources.items() if lacking.entries}:
        os.setxattr(path, mark_of(asker), PendingCounters(data=1).pack(), follow_symlinks=False)
    # Clients distrust the sizes and modes in a listing only while some index has hard links. One base file for each
    # prefix keeps their number within the file system's limit.
    base = brick / INDEX / f"xattrop-{gfid[:2]}"
    base.touch(mode=0)
    with suppress(FileExistsError):
        os.link(base, brick / INDEX / gfid)
