"""The volume, this server's copy of it, and the folders of applications."""

import os
import re
import subprocess
import time
from collections.abc import Iterable
from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import Failed

from . import durability, healing
from .facts import copy_notes, facts, gluster, volume_info, wait

# By this attribute the engine knows the place of a copy. It never starts without: a disk that is not mounted must not
# look like files that were deleted.
MARK = "trusted.glusterfs.volume-id"
STARTED = "1"
COPY_LINE = re.compile(r"^Brick\d+: ([^:]+):", re.MULTILINE)
CONNECTED = re.compile(r"^connected = 1$", re.MULTILINE)
# So long a client may take to reach the servers, and so long all may take until the volume is there.
TRY_S, LIMIT_S = 15.0, 150.0
# Longer than a dead server holds the folder up.
ANSWER_S = 10.0
# Longer than the servers take to add a copy, and than one takes to answer.
CHANGE_S, ASK_S = 30.0, 5.0


def is_started() -> bool:
    """Tell whether the volume is there, and started."""
    return volume_info().get("status") == STARTED


def volume_is_made() -> bool:
    """Tell whether the volume is there, started, and has its options."""
    return is_started() and facts().options.items() <= volume_info().items()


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
    missing = known.options.items() - volume_info().items()
    if missing:
        gluster("volume", "set", known.volume, *(word for option in sorted(missing) for word in option))
    if not is_started():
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
    return {note.name.partition(":")[0] for note in copy_notes()}


def connected() -> set[str]:
    """Return this server and those to which it is connected; none while its daemon does not answer."""
    try:
        lines = gluster("pool", "list").splitlines()[1:]
    except Failed:
        return set()
    return {facts().own} | {line.split()[1] for line in lines if line.split()[-1:] == ["Connected"]}


def reaches(hosts: Iterable[str]) -> bool:
    """Tell whether this server is connected to all of these."""
    return connected() >= set(hosts)


def has_place() -> bool:
    """Tell whether there is a place for this server's copy."""
    try:
        return facts().own in keepers() and bool(os.getxattr(facts().copy, MARK))
    except OSError:
        return False


def copy_is_made() -> bool:
    """Tell whether this server has a place for its copy that is written synchronously, and the engine fills it."""
    return has_place() and not durability.needs_attribute(Path(facts().copy)) and not healing.is_paused()


def make_copy() -> None:
    """Have a new server get all files from the others, as soon as the volume is there. Raises Failed."""
    wait(is_started, "the volume of shared files is not there yet")
    if not has_place():
        add_copy()
        print("this server gets all shared files from the others")
    durability.make_synchronous(Path(facts().copy))
    if not copy_is_made():
        settle()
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
    settle()
    expel(known.own)
    if copy.exists() and any(copy.iterdir()):
        # From an earlier time in the cluster: it would bring back files that were deleted since.
        aside = Path(f"{copy}.before-{time.strftime('%Y%m%d-%H%M%S')}")
        files.move(copy, aside)
        print(f"the former copy of the shared files is in {aside}; delete it when you need the space")
    healing.pause()
    gluster("volume", "add-brick", known.volume, "replica", str(len(keepers()) + 1), f"{known.own}:{copy}", "force")


def settle() -> None:
    """Wait until no server remembers a copy that the volume does not have. Raises Failed.

    Adding one may have failed half way. The next change would write that down on some servers only, and from then on
    they and the others would refuse each other.
    """
    own, end = facts().own, time.monotonic() + CHANGE_S
    while stale := [host for host in sorted(connected() & {*keepers(), own}) if remembered(host) != keepers()]:
        if time.monotonic() > end:
            remedy = f"run `systemctl restart glusterd` on {', '.join(stale)}, ten seconds apart, then apply again"
            raise Failed(f"an earlier change of the hosts with shared files was cut off: {remedy}")
        time.sleep(0.5)


def remembered(host: str) -> set[str]:
    """Return the hosts with a copy as the daemon of one has them in memory; none without an answer.

    On a busy host about one question in 150 is never sent after the TLS handshake, so it is soon given up.
    """
    try:
        said = gluster(f"--remote-host={host}", "volume", "info", facts().volume, timeout_s=ASK_S)
    except Failed:
        return set()
    return set(COPY_LINE.findall(said))


def expel(host: str) -> None:
    """Take the copy of a host out of the volume, if it is still there. Raises Failed."""
    known, staying = facts(), keepers() - {host}
    if host not in keepers():
        return
    settle()
    healing.pause()
    try:
        gluster("volume", "remove-brick", known.volume, "replica", str(len(staying)), f"{host}:{known.copy}", "force")
    except Failed as error:
        # This server writes it down first. Another one whose daemon crashes on it gets it from here when it is back.
        if host in keepers():
            raise
        wait(lambda: reaches(staying), f"{error} That server is not back")


def reached() -> dict[str, bool]:
    """Return for each host with a copy whether the client reaches it; it reaches none if it does not say."""
    known = facts()
    try:
        return {
            (each / "options/remote-host").read_text().strip(): bool(CONNECTED.search((each / "private").read_text()))
            for each in sorted(Path(known.mounted, ".meta/graphs/active").glob(f"{known.volume}-client-*"))
        }
    except OSError:
        return {}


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
