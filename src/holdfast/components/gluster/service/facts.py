"""What the program knows of the volume, and how it asks the engine."""

import json
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from holdfast.host.errors import Failed

FACTS = Path("/etc/glusterfs/holdfast.json")
STATE = Path("/var/lib/glusterd")
# At the top of a copy, names that begin so are the engine's own.
INTERNAL = ".glusterfs"
# A change needs all servers. It fails beside another change, until a dead server is known to be dead, and until the
# others have dialled a new one.
PASSING = ("Another transaction", "Locking failed", "not connected")


@dataclass(frozen=True)
class Facts:
    """The volume and this server. ``servers``: those that keep a copy, each with the number by which others know it.

    ``copy``: where that is on a server's own disk. ``mounted``: where the folder is for applications.
    """

    volume: str
    own: str
    servers: dict[str, str]
    copy: str
    mounted: str
    options: dict[str, str]


def facts() -> Facts:
    """Return what the design says."""
    return Facts(**json.loads(FACTS.read_text()))


def gluster(*words: str, timeout_s: float = 60.0) -> str:
    """Ask the engine. Raises Failed with its own words."""
    argv, end = ["gluster", "--mode=script", *words], time.monotonic() + timeout_s
    while True:
        try:
            done = subprocess.run(argv, capture_output=True, text=True, timeout=timeout_s)
        except subprocess.TimeoutExpired:
            raise Failed(f"gluster {' '.join(words[:3])}: no answer within {timeout_s:.0f} s") from None
        if not done.returncode:
            return done.stdout
        said = (done.stderr or done.stdout).strip()
        if time.monotonic() > end or not any(words in said for words in PASSING):
            raise Failed(f"gluster {' '.join(words[:3])}: {said}")
        time.sleep(2)


def wait(until: Callable[[], bool], for_what: str, limit_s: float = 90.0) -> None:
    """Wait for a condition. Raises Failed when its time is up."""
    end = time.monotonic() + limit_s
    while not until():
        if time.monotonic() > end:
            raise Failed(f"waited {limit_s:.0f} s in vain: {for_what}")
        time.sleep(0.5)


def volume_info() -> dict[str, str]:
    """Return what the engine has noted of the volume on this server; nothing when it does not know it."""
    return settings(STATE / "vols" / facts().volume / "info")


def copy_notes() -> list[Path]:
    """Return the engine's file for each copy that the volume has now. Its name is the host, a colon, and more."""
    folder = STATE / "vols" / facts().volume / "bricks"
    return [folder / text for name, text in volume_info().items() if name.startswith("brick-")]


def settings(path: Path) -> dict[str, str]:
    """Return the names and values in a file of the engine; nothing when it is not there."""
    lines = path.read_text().splitlines() if path.exists() else []
    return dict(line.partition("=")[::2] for line in lines)
