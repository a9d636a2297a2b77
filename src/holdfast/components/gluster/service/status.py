"""How the folder is on this host."""

import re
from pathlib import Path

from .facts import Facts, facts
from .healing import is_paused, noted

CONNECTED = re.compile(r"^connected = 1$", re.MULTILINE)


def status() -> dict[str, object]:
    """Return whether the folder is mounted, which copies its client reaches, and how many entries others lack.

    The engine itself is not asked. Its servers answer one question at a time, all together. And to name files with
    two versions it opens each one that waits: healing hardly went on meanwhile.
    """
    known = facts()
    # Not by the folder itself: it does not even say that it is one while too few copies are in reach.
    if known.mounted not in [line.split()[1] for line in Path("/proc/mounts").read_text().splitlines()]:
        return {"mounted": False}
    copies = reached(known)
    waiting = noted(Path(known.copy)) if known.own in copies else 0
    return {"mounted": True, "copies": copies, "waiting": waiting, "paused": is_paused()}


def reached(known: Facts) -> dict[str, bool]:
    """Return for each host with a copy whether the client reaches it; it reaches none if it does not say."""
    try:
        return {
            (each / "options/remote-host").read_text().strip(): bool(CONNECTED.search((each / "private").read_text()))
            for each in sorted(Path(known.mounted, ".meta/graphs/active").glob(f"{known.volume}-client-*"))
        }
    except OSError:
        return {}
