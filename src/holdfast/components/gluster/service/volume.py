"""The volume, this server's copy of it, and the folders of applications."""

import os
import subprocess
import time
from collections.abc import Iterable
from pathlib import Path

from . import healing
from .facts import Failed, facts, gluster, volume_info, wait

# By this attribute the engine knows the place of a copy. It never starts without: a disk that is not mounted must not
# look like files that were deleted.
MARK = "trusted.glusterfs.volume-id"
STARTED = "1"
# So long a client may take to reach the servers, and so long all may take until the volume is there.
TRY_S, LIMIT_S = 15.0, 150.0
# Longer than a dead server holds the folder up.
ANSWER_S = 10.0


def volume_is_made() -> bool:
    """Tell whether the volume is there, started, and has its options."""
    known, info = facts(), volume_info()
    return info.get("status") == STARTED and known.options.items() <= info.items()


def make_volume() -> None:
    """Make the volume, or set what differs. Raises Failed."""
    known = facts()
    # A server that joins gets the volume from the others.
    wait(
        lambda: bool(keepers()) or reaches(known.servers),
        f"{', '.join(known.servers)} must all answer",
    )
    if not volume_info():
        create()
    info = volume_info()
    missing = known.options.items() - info.items()
    if missing:
        gluster("volume", "set", known.volume, *(word for option in sorted(missing) for word in option))
    if info.get("status") != STARTED:
        gluster("volume", "start", known.volume)


def create() -> None:
    """Create the volume, or wait for that of the others, which they send a while after connecting. Raises Failed."""
    known = facts()
    copies = [f"{host}:{known.copy}" for host in known.servers]
    replicas = ("replica", str(len(copies))) if len(copies) > 1 else ()
    try:
        gluster("volume", "create", known.volume, *replicas, *copies, "force")
    except Failed as error:
        if "already exists" not in str(error):
            raise
        wait(lambda: bool(keepers()), "the other servers have the volume, and do not send it")


def keepers() -> set[str]:
    """Return the hosts that have a copy in the volume now."""
    return {text.partition(":")[0] for name, text in volume_info().items() if name.startswith("brick-")}


def reaches(hosts: Iterable[str]) -> bool:
    """Tell whether this server is connected to all of these."""
    try:
        lines = gluster("pool", "list").splitlines()[1:]
    except Failed:
        return False
    connected = {line.split()[1] for line in lines if line.split()[-1:] == ["Connected"]}
    return connected >= set(hosts) - {facts().own}


def has_place() -> bool:
    """Tell whether there is a place for this server's copy."""
    try:
        return facts().own in keepers() and bool(os.getxattr(facts().copy, MARK))
    except OSError:
        return False


def copy_is_made() -> bool:
    """Tell whether this server has a place for its copy, and the engine fills it."""
    return has_place() and not healing.is_paused()


def make_copy() -> None:
    """Have a new server get all files from the others, as soon as the volume is there. Raises Failed."""
    wait(lambda: volume_info().get("status") == STARTED, "the volume of shared files is not there yet")
    if not has_place():
        add_copy()
        print("this server gets all shared files from the others")
    if not copy_is_made():
        healing.resume()


def add_copy() -> None:
    """Give the volume a new copy on this server, also in the place of a lost one. The engine fills it. Raises Failed.

    Only for a new copy do the others note that it lacks everything. `heal full` would look through the empty one.
    """
    known = facts()
    copy = Path(known.copy)
    if keepers() == {known.own}:
        raise Failed(f"{copy} was the only copy of the shared files, and it is gone: mount its disk again")
    wait(lambda: reaches(keepers()), "all servers that keep a copy must answer")
    expel(known.own)
    if copy.exists() and any(copy.iterdir()):
        # From an earlier time in the cluster: it would bring back files that were deleted since.
        aside = copy.rename(f"{copy}.before-{time.strftime('%Y%m%d-%H%M%S')}")
        print(f"the former copy of the shared files is in {aside}; delete it when you need the space")
    healing.pause()
    gluster("volume", "add-brick", known.volume, "replica", str(len(keepers()) + 1), f"{known.own}:{copy}", "force")


def expel(host: str) -> None:
    """Take the copy of a host out of the volume, if it is still there. Raises Failed."""
    known, hosts = facts(), keepers()
    if host in hosts:
        copy = f"{host}:{known.copy}"
        healing.pause()
        gluster("volume", "remove-brick", known.volume, "replica", str(len(hosts) - 1), copy, "force")


def is_mounted() -> bool:
    """Tell whether the folder is there, and enough servers answer for it.

    Another process looks: a client that has never reached a server leaves whoever asks waiting for ever.
    """
    looking = subprocess.Popen(["mountpoint", "--quiet", facts().mounted])
    try:
        return not looking.wait(ANSWER_S)
    except subprocess.TimeoutExpired:
        looking.kill()
        return False


def mount(unit: str) -> None:
    """Start the client anew until it has the folder. Raises Failed.

    One that asked for the volume before that had its options goes on speaking without TLS, which no server takes.
    """
    end = time.monotonic() + LIMIT_S
    while not is_mounted():
        subprocess.run(["systemctl", "restart", unit], check=False)
        try:
            wait(is_mounted, f"{facts().mounted} is not mounted", limit_s=TRY_S)
        except Failed:
            if time.monotonic() > end:
                raise


def make_folder(path: str, number: int) -> None:
    """Make the folder of an application. Only root can write beside it, so nobody has put a link there.

    Nobody else enters it, so groups do not matter, whose numbers may differ between hosts. It has no setgid bit:
    programs give folders that they make the mode of the one above, and may not set that bit (RestrictSUIDSGID).
    """
    if not is_mounted():
        raise Failed(f"{facts().mounted} is not mounted")
    folder = Path(path)
    folder.mkdir(mode=0o700, exist_ok=True)
    os.chown(folder, number, 0, follow_symlinks=False)
    folder.chmod(0o700)
