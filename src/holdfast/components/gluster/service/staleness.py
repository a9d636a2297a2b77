"""Decide whether a returning brick's version of an entry must be replaced by that of the other bricks. Pure."""

from collections.abc import Mapping

from holdfast.host.errors import HostError

from .entries import Entry
from .healing import PendingCounters
from .witness import Witness


def unmarked_changes(own_entry: Entry, other: Entry, asker: str) -> PendingCounters:
    """Return the differences that self-heal would not copy anyway. ``asker``: the brick that has ``own_entry``."""
    marked = other.marks.get(asker, PendingCounters())
    metadata = int(own_entry.metadata != other.metadata and not marked.metadata)
    if own_entry.children is not None and other.children is not None:
        names = {name for name, _ in own_entry.children.items() ^ other.children.items()}
        is_covered = not names or (marked.entries and (marked.data or names <= other.pending_names))
        # On a directory, the data counter makes self-heal check all names instead of only the pending ones.
        return PendingCounters(metadata=metadata) if is_covered else PendingCounters(1, metadata, 1)
    is_changed = (own_entry.size_bytes, own_entry.changed_ns) != (other.size_bytes, other.changed_ns)
    return PendingCounters(int(own_entry.size_bytes is not None and is_changed and not marked.data), metadata)


def choose_sources(own_entry: Entry, others: Mapping[Witness, Entry]) -> dict[Witness, PendingCounters]:
    """Return the bricks whose version must replace the local one, with the mark that each must set; none if it stays.

    Raises HostError if self-heal would copy the local version over a newer one.
    """
    changes = {peer: unmarked_changes(own_entry, entry, peer.asker) for peer, entry in others.items()}
    incomplete = {brick for entry in (own_entry, *others.values()) for brick in entry.marks}
    complete = [peer for peer in others if peer.brick not in incomplete]
    newer = [peer for peer, entry in others.items() if entry.changed_ns > own_entry.changed_ns and any(changes[peer])]
    if not complete and any(peer.brick in own_entry.marks and peer.asker not in incomplete for peer in newer):
        raise HostError(f"it would overwrite a newer version of the entry with the gfid {own_entry.gfid}")
    # A brick in service confirms this version, so the third brick is the outlier. The scrub handles that.
    if any(peer.is_serving and not any(changes[peer]) for peer in complete):
        return {}
    is_outvoted = _is_outvoted(own_entry, {peer: others[peer] for peer in complete})
    return {peer: changes[peer] for peer in complete if any(changes[peer]) and (peer in newer or is_outvoted)}


def _is_outvoted(own_entry: Entry, others: Mapping[Witness, Entry]) -> bool:
    if len(others) <= 1:
        return False
    first, *rest = others.values()
    if any(any(unmarked_changes(first, entry, "")) for entry in rest):
        return False
    # Disks that lose their caches in one power cut agree on an empty file.
    if own_entry.size_bytes and not first.size_bytes:
        return False
    # Older bricks that are starting too will give way to this one.
    return own_entry.changed_ns <= first.changed_ns or all(peer.is_serving for peer in others)
