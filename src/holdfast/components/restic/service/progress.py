"""What this host records of its backups and restores, for its next run and for the probe."""

from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from holdfast.host import files, locks, records
from holdfast.model.backup_schedule import DATA_TIMEOUT_S

from .settings import settings

ROOT = Path("/var/lib/restic")
PROGRESS, LOCK = ROOT / "note.json", ROOT / "lock"
# A file for each application, which says whether its files are on this host for certain.
KNOWN = ROOT / "known"
BEGUN = "begun"


@dataclass(frozen=True, slots=True)
class Progress:
    """``at``: when the last backup run began.

    By repository: when its ``newest`` backup began, what went ``wrong``, when it was ``thinned`` (pruned).
    By application: when its last restore saved the state to ``undo`` to, and when it was ``restored``.
    Also when a ``slow`` backup began that has not ended, and a file that its last one has ``left_out``.
    ``unfinished``: the application whose restore was interrupted. ``counts``: see `backups.counts`.
    ``folders``: those of the last round that tried every repository.
    """

    at: float = 0
    newest: dict[str, float] = field(default_factory=dict)
    wrong: dict[str, str] = field(default_factory=dict)
    thinned: dict[str, float] = field(default_factory=dict)
    undo: dict[str, float] = field(default_factory=dict)
    restored: dict[str, float] = field(default_factory=dict)
    unfinished: str = ""
    counts: dict[str, tuple[int, int]] = field(default_factory=dict)
    slow: dict[str, float] = field(default_factory=dict)
    left_out: dict[str, str] = field(default_factory=dict)
    folders: frozenset[str] = frozenset()


def progress() -> Progress:
    """Return what is recorded; nothing if the file is damaged."""
    return records.read_or(Progress, PROGRESS, Progress())


def record(**changes: Any) -> None:
    """Change fields of the record. The caller holds `exclusive`."""
    records.write(PROGRESS, replace(progress(), **changes))


def mark(name: str, *coming: str) -> None:
    """Record that the files of an application are here, or that those of some folders are being restored."""
    files.replace(KNOWN / name, "\n".join((BEGUN, *coming)) if coming else "here")


def interrupted(name: str) -> list[str]:
    """Return the folders whose first restore was interrupted."""
    how, *folders = (KNOWN / name).read_text().split("\n") if (KNOWN / name).exists() else [""]
    # Older versions named none, and meant all.
    return (folders or list(settings().applications[name].folders)) if how == BEGUN else []


def is_known(name: str) -> bool:
    """Tell whether an application's files are here for certain: else an empty folder would be the newest backup."""
    return (KNOWN / name).exists() and not interrupted(name)


def lock_of(name: str) -> Path:
    """Return the lock of an application's files: a backup that has outlasted its turn holds only that one."""
    return LOCK.with_name(f"lock-{name}")


def exclusive() -> AbstractContextManager[object]:
    """Wait until no other round of backups, and no restore of files, runs on this host. Raises Busy."""
    return locks.locked(LOCK, DATA_TIMEOUT_S)
