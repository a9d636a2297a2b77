"""The volume, this server's brick of it, and the folders of applications."""

import os
import re
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from holdfast.host import commands, files
from holdfast.host.errors import Failed
from holdfast.host.waiting import holds_within, polls, wait_until

from . import durability, healing
from .facts import PEERS_TIMEOUT_S, POLL_S, brick_files, facts, gluster, is_replicated, volume_info

# By this attribute the engine recognises a brick. It never starts without: a disk that is not mounted must not
# look like files that were deleted.
VOLUME_ID = "trusted.glusterfs.volume-id"
STARTED = "1"
BRICK_LINE = re.compile(r"^Brick\d+: ([^:]+):", re.MULTILINE)
CONNECTED = re.compile(r"^connected = 1$", re.MULTILINE)
# So long a client may take to reach the servers, and so long all may take until the volume is there.
CLIENT_TIMEOUT_S, MOUNT_TIMEOUT_S = 15.0, 150.0
# Longer than a dead server holds the folder up.
MOUNTPOINT_TIMEOUT_S = 10.0
# Longer than the servers take to add a brick, and than one takes to answer.
SETTLE_TIMEOUT_S, INFO_TIMEOUT_S = 30.0, 5.0


def wait_for_peers(what: str, condition: Callable[[], bool]) -> None:
    """Wait for something that depends on the other servers. Raises TimedOut."""
    wait_until(what, condition, PEERS_TIMEOUT_S, POLL_S)


def is_started() -> bool:
    """Tell whether the volume is there, and started."""
    return volume_info().get("status") == STARTED


def volume_is_made() -> bool:
    """Tell whether the volume is there, started, and has its options."""
    return is_started() and not missing_options()


def missing_options() -> list[tuple[str, str]]:
    """Return the options that the volume can have now, and lacks."""
    missing = facts().options.items() - volume_info().items()
    return sorted((name, text) for name, text in missing if is_replicated() or not name.startswith("cluster."))


def set_options() -> None:
    """Set what differs. Raises Failed."""
    if missing := missing_options():
        gluster("volume", "set", facts().volume, *(word for option in missing for word in option))


def make_volume() -> None:
    """Make the volume, or set what differs. Raises Failed."""
    known = facts()
    # A server that joins gets the volume from the others.
    wait_for_peers(f"{', '.join(known.servers)} to answer", lambda: bool(brick_hosts()) or reaches(known.servers))
    if not volume_info():
        create()
    set_options()
    if not is_started():
        gluster("volume", "start", known.volume)


def create() -> None:
    """Create the volume, or wait for that of the others, which they send a while after connecting. Raises Failed."""
    known = facts()
    bricks = [f"{host}:{known.copy}" for host in known.servers]
    replicas = ("replica", str(len(bricks))) if len(bricks) > 1 else ()
    try:
        gluster("volume", "create", known.volume, *replicas, *bricks, "force")
    except Failed as error:
        if "already exists" not in str(error):
            raise
        wait_for_peers("the other servers to send the volume", lambda: bool(brick_hosts()))


def brick_hosts() -> set[str]:
    """Return the hosts that have a brick in the volume now."""
    return {note.name.partition(":")[0] for note in brick_files()}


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


def has_brick() -> bool:
    """Tell whether this server has its brick."""
    return facts().own in brick_hosts() and has_volume_id()


def has_volume_id() -> bool:
    """Tell whether this server has a folder that the engine would serve as a brick."""
    try:
        return bool(os.getxattr(facts().copy, VOLUME_ID))
    except OSError:
        return False


def is_serving() -> bool:
    """Tell whether this server's brick process runs."""
    return commands.run(("pidof", "glusterfsd"), PEERS_TIMEOUT_S).ok


def brick_is_made() -> bool:
    """Tell whether this server has its brick, with synchronous writes and with self-heal running."""
    return has_brick() and not durability.needs_attribute(Path(facts().copy)) and not healing.is_paused()


def make_brick() -> None:
    """Have a new server get all files from the others, as soon as the volume is there. Raises Failed."""
    wait_for_peers("the volume of shared files to start", is_started)
    if not has_brick():
        add_brick()
        # With the second brick, those for replicas are due.
        set_options()
        print("this server gets all shared files from the others")
    durability.make_synchronous(Path(facts().copy))
    if not brick_is_made():
        settle()
        healing.resume()


def add_brick() -> None:
    """Add a brick on this server, also in the place of a lost one. Self-heal fills it. Raises Failed.

    Only for a new brick do the others note that it lacks everything. `heal full` would look through the empty one.
    """
    known = facts()
    brick = Path(known.copy)
    if brick_hosts() == {known.own}:
        raise Failed(f"{brick} was the only copy of the shared files, and it is gone: mount its disk again")
    wait_for_peers("all servers with a brick to answer", lambda: reaches(brick_hosts()))
    settle()
    expel(known.own)
    if brick.exists() and any(brick.iterdir()):
        # From an earlier time in the cluster: it would bring back files that were deleted since.
        aside = Path(f"{brick}.before-{time.strftime('%Y%m%d-%H%M%S')}")
        files.move(brick, aside)
        print(f"the former brick of the shared files is in {aside}; delete it when you need the space")
    healing.pause()
    gluster(
        "volume", "add-brick", known.volume, "replica", str(len(brick_hosts()) + 1), f"{known.own}:{brick}", "force"
    )


def settle() -> None:
    """Wait until no server remembers a brick that the volume does not have. Raises Failed.

    Adding one may have failed half way. The next change would write that down on some servers only, and from then on
    they and the others would refuse each other.
    """
    for _ in polls(SETTLE_TIMEOUT_S, POLL_S):
        asked = sorted(connected() & {*brick_hosts(), facts().own})
        if not (stale := [host for host in asked if remembered(host) != brick_hosts()]):
            return
    remedy = f"run `systemctl restart glusterd` on {', '.join(stale)}, ten seconds apart, then apply again"
    raise Failed(f"an earlier change of the hosts with shared files was cut off: {remedy}")


def remembered(host: str) -> set[str]:
    """Return the hosts with a brick as the daemon of one has them in memory; none without an answer.

    On a busy host about one question in 150 is never sent after the TLS handshake, so it is soon given up.
    """
    try:
        said = gluster(f"--remote-host={host}", "volume", "info", facts().volume, timeout_s=INFO_TIMEOUT_S)
    except Failed:
        return set()
    return set(BRICK_LINE.findall(said))


def expel(host: str) -> None:
    """Take the brick of a host out of the volume, if it is still there. Raises Failed."""
    known, staying = facts(), brick_hosts() - {host}
    if host not in brick_hosts():
        return
    settle()
    healing.pause()
    try:
        gluster("volume", "remove-brick", known.volume, "replica", str(len(staying)), f"{host}:{known.copy}", "force")
    except Failed as error:
        # This server writes it down first. Another one whose daemon crashes on it gets it from here when it is back.
        if host in brick_hosts():
            raise
        wait_for_peers(f"a server to come back ({error})", lambda: reaches(staying))


def reached() -> dict[str, bool]:
    """Return for each host with a brick whether the client reaches it; it reaches none if it does not say."""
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

    Another process looks: a client that has never reached a server leaves whoever asks waiting for ever. Even
    SIGKILL may not end that process; `commands.run` then leaves it behind.
    """
    argv = ("mountpoint", "--quiet", facts().mounted)
    return commands.run(argv, MOUNTPOINT_TIMEOUT_S, stdout=commands.DEVNULL, stderr=commands.DEVNULL).ok


def mount(unit: str) -> None:
    """Restart the client until it has the folder. Raises Failed.

    One that asked for the volume before that had its options goes on speaking without TLS, which no server takes.
    """
    for _ in polls(MOUNT_TIMEOUT_S, interval_s=0):
        if is_mounted():
            return
        commands.run(("systemctl", "restart", unit), MOUNT_TIMEOUT_S, stderr=None)
        holds_within(is_mounted, CLIENT_TIMEOUT_S, POLL_S)
    if not is_mounted():
        raise Failed(f"{facts().mounted} is not mounted after {MOUNT_TIMEOUT_S:g} s: see journalctl -u {unit}")


def has_folder(path: str) -> bool:
    """Tell whether the mounted folder has a directory. A client that hangs has none, so `mount` restarts it."""
    return is_mounted() and Path(path).is_dir()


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
