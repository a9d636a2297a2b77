"""The rule for a shared folder: once a change is acknowledged, no host shows the file as it was before."""

from collections.abc import Mapping
from dataclasses import dataclass

from holdfast.testing.drills.check.messages import make_result, unknown_result
from holdfast.testing.drills.record import CheckResult

RULE = "no stale file"
# The drill's client creates files with ORIGINAL_TEXT. It then overwrites some with CHANGED_TEXT, which shortens them.
ORIGINAL_TEXT, CHANGED_TEXT = "the original text, which is the longer one", "changed"
# The kernel and the program that serves the mount each cache a file's attributes for one second. A listing may
# therefore miss a change for two seconds.
ATTRIBUTE_CACHE_S = 2.0


@dataclass(frozen=True, slots=True)
class FileChange:
    """A change to one file; no file is changed twice. ``content`` is None if the file was deleted."""

    name: str
    content: str | None
    acknowledged_s: float


@dataclass(frozen=True, slots=True)
class Listing:
    """The files that one host's mount showed. ``contents`` maps each file's name to its text."""

    host: str
    started_s: float
    contents: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class FileHistory:
    """The changes and listings that the drill's client made in a shared folder. Times are on the drill's clock."""

    changes: tuple[FileChange, ...]
    listings: tuple[Listing, ...]


def check_files(history: FileHistory) -> tuple[CheckResult, ...]:
    """Compare every listing with the changes acknowledged more than `ATTRIBUTE_CACHE_S` before it started."""
    comparisons = [
        (listing, change)
        for listing in history.listings
        for change in history.changes
        if change.acknowledged_s + ATTRIBUTE_CACHE_S < listing.started_s
    ]
    if not comparisons:
        return (unknown_result(RULE, "no file was read after it had been changed"),)
    stale_reads = [
        f"{change.name} on {listing.host} at {listing.started_s:.1f} s"
        for listing, change in comparisons
        if listing.contents.get(change.name) != change.content
    ]
    text = f"{len(stale_reads)} of {len(comparisons)} reads of {len(history.changes)} changed files were stale"
    return (make_result(RULE, stale_reads, kept_text=text, broken_text=text),)
