"""What is known on this host: its places and applications, and what was done last."""

import fcntl
import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from holdfast.host import files

SETTINGS = Path("/etc/restic/files.json")
ROOT = Path("/var/lib/restic")
# What was done here last, for the probe; what came of reading the places kept here, in a file of its own as that may
# take hours; and the applications whose files are here for sure.
NOTE, CHECKS, KNOWN = ROOT / "note.json", ROOT / "checks.json", ROOT / "known"
LOCK = ROOT / "lock"
# By storage: which version of the cluster's state it has, and why not the newest.
SENT = ROOT / "state.json"
# Of the repository kept here: what was damaged, whether its index must be made anew for that, and a copy of the files
# without which all of it would be lost.
DAMAGED, OWED, SPARE = ROOT / "damaged", ROOT / "index-owed", ROOT / "spare"
BEGUN = "begun"
Data = dict[str, Any]


def settings() -> Data:
    """Return the places, and the applications of this host."""
    found: Data = json.loads(SETTINGS.read_text())
    return found


def noted(path: Path) -> Data:
    """Return what was written down; nothing when a power cut has left half of it."""
    try:
        found: Data = json.loads(path.read_text())
        return found
    except (FileNotFoundError, ValueError):
        return {}


def note(path: Path, **fresh: object) -> None:
    """Write something down, beside what is known already."""
    files.replace(path, json.dumps(noted(path) | fresh))


def mark(name: str, *coming: str) -> None:
    """Note that the files of an application are here, or that those of some folders are on their way."""
    files.replace(KNOWN / name, "\n".join((BEGUN, *coming)) if coming else "here")


def begun(name: str) -> list[str]:
    """Return the folders whose files were being brought back when that was cut off."""
    how, *folders = (KNOWN / name).read_text().split("\n") if (KNOWN / name).exists() else [""]
    # Older versions named none, and meant all.
    return (folders or list(settings()["applications"][name]["folders"])) if how == BEGUN else []


def is_known(name: str) -> bool:
    """Tell whether the files of an application are here for sure: else an empty folder would become the newest."""
    return (KNOWN / name).exists() and not begun(name)


@contextmanager
def alone() -> Iterator[None]:
    """Wait until nobody else does any of this here."""
    ROOT.mkdir(parents=True, exist_ok=True)
    with LOCK.open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
