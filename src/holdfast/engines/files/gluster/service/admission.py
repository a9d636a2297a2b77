"""Compare a brick with the others before it is served, because its disk may have been reverted to a snapshot.

When a brick misses a change while it is offline, the other bricks record that in an extended attribute (a *mark*).
But GlusterFS does not notice data that a brick once had and then lost.

This module asks the other bricks to mark the affected entries (files, links and directories) as if this brick had
missed a change. Clients then read them only from the other bricks, and self-heal replaces the local versions.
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

from . import handles
from .entries import Entry, last_served_at, locate_entry, read_entry, skip_if_gone, walk
from .facts import HELD_BACK_FILE, STATE_FOLDER, read_settings
from .healing import HEAL_INDEX, MARK_PREFIX, PendingCounters, mark_of
from .preserving import copy_to_quarantine
from .staleness import choose_sources, find_missed_metadata
from .volume import brick_hosts, has_volume_id, is_serving
from .witness import WitnessReply, WitnessRequest, ask_other_servers, ask_witness

# While this file exists, the brick must not start without a comparison. After an update from Holdfast 1.0.0,
# the file is created only once another server can take part in a comparison. An operator can remove the file to
# force a start.
REQUIRED_MARKER = STATE_FOLDER / "comparison-required"
# To allow for wrong clocks, the comparison includes changes made up to this long before the brick was last served.
CLOCK_TOLERANCE_S = 24 * 3600
# If no comparison succeeds within TIMEOUT_S, the start fails, and systemd restarts the unit. For the first GRACE_S
# seconds, servers that boot at the same time wait for the slowest one, so that all bricks are compared.
TIMEOUT_S, GRACE_S, RETRY_S = 30.0, 10.0, 1.0


@dataclass(frozen=True, slots=True)
class StaleEntry:
    """An entry that is out of date on this server's brick.

    - ``local_entry``: this brick's version.
    - ``peer_entries``: the version of each other brick.
    - ``sources``: the bricks whose version replaces the local one, each with the mark that it must set on the entry.
    """

    local_entry: Entry
    peer_entries: Mapping[WitnessReply, Entry]
    sources: Mapping[WitnessReply, PendingCounters]

    def is_superseded(self) -> bool:
        """Return whether an application has changed the entry after this brick's version was written."""
        return all(self.peer_entries[peer].changed_ns > self.local_entry.changed_ns for peer in self.sources)


def discard_unfinished_entries() -> None:
    """Remove the entries that the brick process was creating when it ended. Does nothing while that process runs.

    Even on SIGTERM, the process can exit after it has created an entry and before it has set the gfid. Self-heal
    cannot delete such an entry, so the heal of its directory would never end. If the other bricks completed the
    creation, self-heal copies the entry from them.
    """
    if not has_volume_id() or is_serving():
        return
    brick = read_settings().brick_path.resolve()
    for path in handles.find_unfinished(brick):
        # During a reload, the old glusterd may have started the brick process since the search began.
        if is_serving():
            return
        try:
            handles.remove(brick, path)
        except OSError as error:
            # The brick must start in spite of a damaged entry.
            print(f"cannot remove the unfinished entry {str(path)!a}: {error.strerror}")
        else:
            print(f"unfinished entry removed: {str(path)!a}")


def admit_brick() -> None:
    """Compare this server's brick with the others before it is served.

    Raises HostError if the comparison is required and fails, for example because no other server answers.
    """
    settings = read_settings()
    # `brick_hosts` is empty if this server has lost the volume's configuration. All other servers are asked then.
    hosts = settings.other_servers & (brick_hosts() or settings.other_servers)
    if hosts and has_volume_id() and not is_serving():
        attempt = partial(_compare, settings.brick_path.resolve(), hosts, time.monotonic() + GRACE_S)
        timeout_s = TIMEOUT_S if REQUIRED_MARKER.exists() else 0
        try:
            retry_call(attempt, (HostError, *peers.PEER_ERRORS), timeout_s, RETRY_S)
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
    """Make the comparison mandatory for later starts, if another server is able to take part in it."""
    if not REQUIRED_MARKER.exists() and ask_other_servers():
        files.replace(REQUIRED_MARKER, "")


def _compare(brick: Path, hosts: Collection[str], grace_deadline: float) -> None:
    """Find the stale entries of this brick, and have self-heal replace them. Raises HostError, OSError."""
    answers, errors = peers.query_peers(hosts, partial(_fetch_changes, brick))
    listings = {peer: entries for peer, entries in answers.values() if peer.brick}
    may_be_booting = time.monotonic() < grace_deadline and not any(peer.is_serving for peer in listings)
    if errors and (not listings or may_be_booting):
        raise HostError("; ".join(f"{host} does not answer ({reason})" for host, reason in sorted(errors.items())))
    stale_entries, missed_metadata = [], []
    for gfid in {gfid for entries in listings.values() for gfid in entries}:
        local_entry = read_entry(brick, locate_entry(brick, gfid))
        peer_entries = {peer: entries[gfid] for peer, entries in listings.items() if gfid in entries}
        if sources := choose_sources(local_entry, peer_entries):
            stale_entries.append(StaleEntry(local_entry, peer_entries, sources))
        if newer_entry := find_missed_metadata(local_entry, peer_entries):
            missed_metadata.append(newer_entry)
    replaced_paths = _replaced_paths(brick, stale_entries)
    if not copy_to_quarantine(brick, {read_settings().local_host: (brick, replaced_paths)}):
        # The local versions could not be saved, so replace only those that an application has changed since.
        stale_entries = [entry for entry in stale_entries if entry.is_superseded()]
        replaced_paths = _replaced_paths(brick, stale_entries)
    # Prepare the local brick before the peers set their marks. After an interruption, the next comparison would skip
    # the entries that they have already marked.
    for folder in (brick / path for path in replaced_paths if stat.S_ISDIR((brick / path).lstat().st_mode)):
        _remove_from_heal_index(brick, folder)
    for entry in stale_entries:
        _request_heal(brick, entry)
        missed_metadata += (entry.peer_entries[peer] for peer, mark in entry.sources.items() if mark.metadata)
    for newer_entry in missed_metadata:
        _adopt_permissions(brick, newer_entry)
    files.flush(brick)
    for host, (peer, _) in answers.items():
        marks = {entry.local_entry.gfid: entry.sources[peer] for entry in stale_entries if peer in entry.sources}
        if marks and not ask_witness(host, WitnessRequest(read_settings().local_host, missed_changes=marks)).brick:
            raise HostError(f"{host} has lost its brick")
    print(
        f"the brick was compared with {' and '.join(sorted(answers))}: {len(stale_entries)} entries were out of date"
    )


def _fetch_changes(brick: Path, host: str) -> tuple[WitnessReply, dict[str, Entry]]:
    """Return a host's reply, and its recently changed entries by gfid (GlusterFS's file id).

    Files that are identical on this brick, and entries that this brick does not have, are left out.
    """
    entries = {}

    def collect(entry: Entry) -> None:
        with skip_if_gone():
            local_entry = read_entry(brick, locate_entry(brick, entry.gfid))
            if entry != local_entry or entry.children is not None:
                entries[entry.gfid] = entry

    request = WitnessRequest(read_settings().local_host, changed_since=last_served_at(brick) - CLOCK_TOLERANCE_S)
    return ask_witness(host, request, collect), entries


def _replaced_paths(brick: Path, stale_entries: Collection[StaleEntry]) -> list[Path]:
    """Return the files that self-heal will overwrite, and the files and directories that it will delete."""
    surviving_gfids = {
        gfid for entry in stale_entries for peer in entry.sources for gfid in _child_gfids(entry.peer_entries[peer])
    }
    replaced_gfids = {gfid for entry in stale_entries for gfid in _child_gfids(entry.local_entry)} - surviving_gfids
    replaced_gfids |= {entry.local_entry.gfid for entry in stale_entries if entry.local_entry.size_bytes}
    if not replaced_gfids:
        return []
    paths = []
    for path, _ in walk(brick):
        with skip_if_gone():
            if handles.gfid_of(path) in replaced_gfids:
                paths.append(Path(path).relative_to(brick))
    return paths


def _child_gfids(entry: Entry) -> Collection[str]:
    return (entry.children or {}).values()


def _remove_from_heal_index(brick: Path, folder: Path) -> None:
    """Remove a directory that self-heal must delete, and all entries below it, from the self-heal index.

    Self-heal deletes the contents of such a directory only once the index is empty.
    """
    for path, _ in walk(folder):
        with skip_if_gone():
            (brick / HEAL_INDEX / handles.gfid_of(path)).unlink()


def _adopt_permissions(brick: Path, newer_entry: Entry) -> None:
    """Give the local entry the owner and mode of another brick's version, ahead of self-heal.

    Clients ignore the marks for metadata when they choose a brick for `stat` (`afr_stat`). Until the heal, they would
    show and enforce the old permissions.
    """
    path = locate_entry(brick, newer_entry.gfid)
    mode, user, group = newer_entry.permissions()
    try:
        os.lchown(path, user, group)
        if not path.is_symlink():
            path.chmod(stat.S_IMODE(mode))
    except OSError as error:
        # The brick must start in spite of a damaged entry.
        print(f"cannot update the permissions of {str(path)!a}: {error.strerror}")


def _request_heal(brick: Path, entry: StaleEntry) -> None:
    """Clear this brick's marks against the other bricks, and add the entry to this server's self-heal index.

    The entry is not added to the indexes of the source bricks, because a running brick process never removes an index
    file that it did not create itself.
    """
    gfid = entry.local_entry.gfid
    path = locate_entry(brick, gfid)
    for name in os.listxattr(path, follow_symlinks=False):
        if name.startswith(MARK_PREFIX):
            os.setxattr(path, name, PendingCounters().pack(), follow_symlinks=False)
    # Self-heal compares all names in a directory only if the directory's mark has a nonzero data counter, either on
    # the source brick or on this one (`afr_need_full_heal` in GlusterFS). Self-heal may choose a source that has not
    # marked the directory, so set the counter on this brick.
    for local_brick_name in {peer.requester_brick for peer, counters in entry.sources.items() if counters.entries}:
        os.setxattr(path, mark_of(local_brick_name), PendingCounters(data=1).pack(), follow_symlinks=False)
    # Clients must not trust the sizes and modes in this brick's directory listings until it is healed. They notice a
    # pending heal only if the index file is a hard link to a base file. There is one base file for each gfid prefix,
    # to stay below the file system's limit of links.
    base = brick / HEAL_INDEX / f"xattrop-{gfid[:2]}"
    base.touch(mode=0)
    with suppress(FileExistsError):
        os.link(base, brick / HEAL_INDEX / gfid)
