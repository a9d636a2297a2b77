"""What the program knows of the volume, and how it asks the engine."""

from dataclasses import dataclass
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.errors import Failed
from holdfast.host.waiting import polls

FACTS = Path("/etc/glusterfs/holdfast.json")
STATE = Path("/var/lib/glusterd")
# Says why the brick may not start yet.
HELD_BACK = Path("/run/gluster/held-back")
# At the top of a brick, names that begin so are the engine's own.
INTERNAL = ".glusterfs"
# A change needs all servers. It fails beside another change, until a dead server is known to be dead, and until the
# others have dialled a new one.
TRANSIENT = ("Another transaction", "Locking failed", "not connected")
# How long other servers may take to answer, or to send the volume; and how often we look.
PEERS_TIMEOUT_S, POLL_S = 90.0, 0.5


@dataclass(frozen=True)
class Facts:
    """The volume and this server. ``servers``: those that keep a brick, each with the number by which others know it.

    ``copy``: the brick's path on a server's own disk. ``mounted``: where the folder is for applications.
    """

    volume: str
    own: str
    servers: dict[str, str]
    copy: str
    mounted: str
    options: dict[str, str]


def facts() -> Facts:
    """Return what the design says."""
    return records.parse(Facts, FACTS.read_text())


def gluster(*words: str, timeout_s: float = 60.0) -> str:
    """Run the engine's command line, again while its refusal is `TRANSIENT`. Raises Failed with its own words."""
    for _ in polls(timeout_s, interval_s=2):
        done = commands.run(("gluster", "--mode=script", *words), timeout_s)
        if done.ok:
            return done.stdout
        if not any(each in (done.stderr or done.stdout) for each in TRANSIENT):
            break
    raise Failed(f"gluster {' '.join(words[:3])}: {(done.stderr or done.stdout).strip()}")


def volume_info() -> dict[str, str]:
    """Return what the engine has noted of the volume on this server; nothing when it does not know it."""
    return settings(STATE / "vols" / facts().volume / "info")


def brick_files() -> list[Path]:
    """Return the engine's file for each brick that the volume has now. Its name is the host, a colon, and more."""
    folder = STATE / "vols" / facts().volume / "bricks"
    return [folder / text for name, text in volume_info().items() if name.startswith("brick-")]


def brick_names() -> dict[str, str]:
    """Return the engine's name for the brick of each host, such as ``uploads-client-0``."""
    return {brick["hostname"]: brick["brick-id"] for brick in map(settings, brick_files()) if brick}


def is_replicated() -> bool:
    """Tell whether the volume has several bricks now. With one, the engine refuses all that concerns replicas."""
    return len(brick_files()) > 1


def settings(path: Path) -> dict[str, str]:
    """Return the names and values in a file of the engine; nothing when it is not there."""
    lines = path.read_text().splitlines() if path.exists() else []
    return dict(line.partition("=")[::2] for line in lines)
