"""Decide whether the local brick, which is about to start, has an outdated version of a file, link or directory.

A *peer* is another server's brick. A *mark* records that a brick has missed a change (see `healing.py`). A peer is
*complete* if no mark says that it missed a change. This module does no I/O: `admission.py` acts on its decisions.
"""

from collections.abc import Mapping

from holdfast.host.errors import HostError

from .entries import Entry
from .healing import PendingCounters
from .witness import WitnessReply


def find_unmarked_changes(local_entry: Entry, peer_entry: Entry, local_brick: str) -> PendingCounters:
    """Return the differences between two versions of an entry that the peer has not yet marked for self-heal.

    ``local_brick`` is GlusterFS's name for the brick that has ``local_entry``.
    """
    mark = peer_entry.marks.get(local_brick, PendingCounters())
    metadata = 1 if local_entry.metadata != peer_entry.metadata and not mark.metadata else 0
    if local_entry.children is not None and peer_entry.children is not None:
        changed_names = {name for name, _ in local_entry.children.items() ^ peer_entry.children.items()}
        # On a directory, the data counter makes self-heal check all names instead of only the pending ones.
        covers_changed_names = mark.data or changed_names <= peer_entry.pending_names
        is_marked = mark.entries and covers_changed_names
        count = 1 if changed_names and not is_marked else 0
        return PendingCounters(data=count, metadata=metadata, entries=count)
    is_changed = (local_entry.size_bytes, local_entry.changed_ns) != (peer_entry.size_bytes, peer_entry.changed_ns)
    is_file = local_entry.size_bytes is not None
    data = 1 if is_file and is_changed and not mark.data else 0
    return PendingCounters(data=data, metadata=metadata)


def choose_sources(
    local_entry: Entry, peer_entries: Mapping[WitnessReply, Entry]
) -> dict[WitnessReply, PendingCounters]:
    """Return the peers whose version must replace the local one, each with the mark that it must set.

    The result is empty if the local version stays. Raises HostError if self-heal would copy the local version over a
    newer one.
    """
    changes = {
        peer: find_unmarked_changes(local_entry, entry, peer.requester_brick) for peer, entry in peer_entries.items()
    }
    incomplete_bricks = _incomplete_bricks(local_entry, peer_entries)
    complete_peers = [peer for peer in peer_entries if peer.brick not in incomplete_bricks]
    newer_peers = [
        peer
        for peer, entry in peer_entries.items()
        if entry.changed_ns > local_entry.changed_ns and any(changes[peer])
    ]
    # Self-heal trusts marks, not times. If a newer peer is marked as incomplete and the local brick is not, the
    # older, local version wins.
    if not complete_peers and any(
        peer.brick in local_entry.marks and peer.requester_brick not in incomplete_bricks for peer in newer_peers
    ):
        raise HostError(f"self-heal would overwrite a newer version of the entry with the gfid {local_entry.gfid}")
    # If a brick that is in service has the same version as the local one, then only the third brick differs. The
    # next scrub (see `comparison.py`) repairs that brick.
    if any(peer.is_serving and not any(changes[peer]) for peer in complete_peers):
        return {}
    is_outvoted = _is_outvoted(local_entry, {peer: peer_entries[peer] for peer in complete_peers})
    return {
        peer: changes[peer] for peer in complete_peers if any(changes[peer]) and (peer in newer_peers or is_outvoted)
    }


def find_missed_metadata(local_entry: Entry, peer_entries: Mapping[WitnessReply, Entry]) -> Entry | None:
    """Return the version of a complete peer whose mark says that the local brick has missed a change of metadata."""
    incomplete_bricks = _incomplete_bricks(local_entry, peer_entries)
    for peer, entry in peer_entries.items():
        is_marked = entry.marks.get(peer.requester_brick, PendingCounters()).metadata
        # A peer with an older version may have been reverted, together with its mark.
        if is_marked and peer.brick not in incomplete_bricks and entry.changed_ns >= local_entry.changed_ns:
            return entry
    return None


def _incomplete_bricks(local_entry: Entry, peer_entries: Mapping[WitnessReply, Entry]) -> set[str]:
    return {brick for entry in (local_entry, *peer_entries.values()) for brick in entry.marks}


def _is_outvoted(local_entry: Entry, peer_entries: Mapping[WitnessReply, Entry]) -> bool:
    """Return whether at least two peers agree on a version that takes precedence over the local one."""
    if len(peer_entries) <= 1:
        return False
    first_entry, *other_entries = peer_entries.values()
    if any(find_unmarked_changes(first_entry, entry, local_brick="") != PendingCounters() for entry in other_entries):
        return False
    # Empty files never outvote a file with contents, because two disks that lose their caches in the same power cut
    # can both be left with an empty file.
    if local_entry.size_bytes and not first_entry.size_bytes:
        return False
    # Peers with an older version win only if they are in service. If they are starting too, their own comparison
    # makes them adopt the local version.
    return local_entry.changed_ns <= first_entry.changed_ns or all(peer.is_serving for peer in peer_entries)
