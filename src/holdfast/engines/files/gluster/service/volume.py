"""Set up the GlusterFS volume, this server's brick (its copy of the files), and the applications' folders."""

import os
import re
import time
from collections.abc import Callable, Iterable
from itertools import chain
from pathlib import Path

from holdfast.host import commands, files
from holdfast.host.errors import HostError
from holdfast.host.waiting import holds_within, polls, retry_call, wait_until

from . import durability, healing
from .facts import (
    PEERS_TIMEOUT_S,
    POLL_S,
    brick_files,
    change_volume,
    is_replicated,
    read_settings,
    read_volume_info,
    run_gluster,
)

# GlusterFS refuses to serve a folder without this attribute. Otherwise the empty mount point of an unmounted disk
# would look like a brick whose files were all deleted.
VOLUME_ID = "trusted.glusterfs.volume-id"
STATUS_STARTED = "1"
# This option may be set only while the volume is stopped. It removes a translator (a module of GlusterFS) from the
# bricks. A running brick would then start a second set of translators, while the first set keeps its port and locks.
ACL_OPTION = "features.acl"
BRICK_LINE = re.compile(r"^Brick\d+: ([^:]+):", re.MULTILINE)
# How long a client may take to reach the servers, and the total time until the volume must be mounted.
CLIENT_TIMEOUT_S, MOUNT_TIMEOUT_S = 15.0, 150.0
# The timeout of `is_mounted`. It is longer than the time for which a dead server blocks access to the volume.
MOUNTPOINT_TIMEOUT_S = 10.0
# How long to wait for all servers to finish adding a brick, and for one server to answer a query.
SETTLE_TIMEOUT_S, INFO_TIMEOUT_S = 30.0, 5.0
# How long a command that sets options is repeated.
SET_TIMEOUT_S = 15.0


def wait_for_peers(description: str, condition: Callable[[], bool]) -> None:
    """Wait for a condition that depends on the other servers. Raises TimedOutError."""
    wait_until(description, condition, PEERS_TIMEOUT_S, POLL_S)


def is_started() -> bool:
    """Return whether the volume exists and is started."""
    return read_volume_info().get("status") == STATUS_STARTED


def is_volume_ready() -> bool:
    """Return whether the volume is started and has all its options."""
    return is_started() and not find_missing_options()


def find_missing_options() -> list[tuple[str, str]]:
    """Return the options that still have to be set. Replication options need more than one brick."""
    options = read_settings().options.items() - read_volume_info().items()
    return sorted((name, value) for name, value in options if is_replicated() or not name.startswith("cluster."))


def set_options() -> None:
    """Set the missing options. Raises HostError."""
    options = find_missing_options()
    if ACL_OPTION in dict(options) and is_started():
        set_while_stopped(options)
    elif options:
        send_options(options)


def send_options(options: list[tuple[str, str]]) -> None:
    """Set options in one command, so that clients rebuild their translators only once. Raises HostError.

    A busy server now and then rejects a valid command ("Staging failed"), so it is repeated.
    """
    retry_call(lambda: change_volume("set", *chain.from_iterable(options)), (HostError,), SET_TIMEOUT_S, POLL_S)


def set_while_stopped(options: list[tuple[str, str]]) -> None:
    """Stop the volume, set options, and start it again. Raises HostError."""

    def are_all_bricks_in_service() -> bool:
        reachability = read_brick_reachability()
        return bool(reachability) and all(reachability.values()) and is_connected_to(brick_hosts())

    wait_for_peers(
        "all bricks to be in service (required before a container first uses a shared volume)",
        are_all_bricks_in_service,
    )
    change_volume("stop")
    try:
        send_options(options)
    finally:
        # With `force`, a brick that cannot start does not hold up the others. Periodic maintenance starts it later.
        change_volume("start", "force")


def make_volume() -> None:
    """Create the volume if necessary, set its options, and start it. Raises HostError."""
    settings = read_settings()
    # Wait for the other servers, because they may already have the volume and will then send its configuration.
    wait_for_peers(
        f"{', '.join(settings.servers)} to answer", lambda: bool(brick_hosts()) or is_connected_to(settings.servers)
    )
    if not read_volume_info():
        create_volume()
    set_options()
    if not is_started():
        change_volume("start")


def create_volume() -> None:
    """Create the volume. If the other servers already have it, wait until they send it. Raises HostError."""
    settings = read_settings()
    bricks = [f"{host}:{settings.brick_path}" for host in settings.servers]
    replicas = ("replica", str(len(bricks))) if len(bricks) > 1 else ()
    try:
        change_volume("create", *replicas, *bricks, "force")
    except HostError as error:
        if "already exists" not in str(error):
            raise
        wait_for_peers("the other servers to send the volume", lambda: bool(brick_hosts()))


def brick_hosts() -> set[str]:
    """Return the hosts that have a brick in the volume now."""
    return {state_file.name.partition(":")[0] for state_file in brick_files()}


def connected_hosts() -> set[str]:
    """Return this server and its connected peers, or an empty set if the local glusterd does not answer."""
    try:
        lines = run_gluster("pool", "list").splitlines()[1:]
    except HostError:
        return set()
    return {read_settings().local_host} | {line.split()[1] for line in lines if line.split()[-1:] == ["Connected"]}


def is_connected_to(hosts: Iterable[str]) -> bool:
    """Return whether this server is connected to all these hosts."""
    return connected_hosts() >= set(hosts)


def has_brick() -> bool:
    """Return whether the volume lists a brick on this server, and the brick's folder is valid."""
    return read_settings().local_host in brick_hosts() and has_volume_id()


def has_volume_id() -> bool:
    """Return whether this server has a folder that GlusterFS would serve as a brick."""
    try:
        return bool(os.getxattr(read_settings().brick_path, VOLUME_ID))
    except OSError:
        return False


def is_serving() -> bool:
    """Return whether this server's brick process runs."""
    return commands.run(("pidof", "glusterfsd"), PEERS_TIMEOUT_S).ok


def is_brick_ready() -> bool:
    """Return whether this server has its brick, with synchronous writes and with self-heal running."""
    return has_brick() and not durability.needs_attribute(read_settings().brick_path) and not healing.is_paused()


def make_brick() -> None:
    """Wait for the volume, add this server's brick if it is missing, and let self-heal fill it. Raises HostError."""
    wait_for_peers("the volume of shared files to start", is_started)
    if not has_brick():
        add_brick()
        # The replication options can be set once there is a second brick.
        set_options()
        print("all shared files will be copied to this server from the others")
    durability.make_synchronous(read_settings().brick_path)
    if not is_brick_ready():
        wait_for_consistent_bricks()
        healing.resume()


def add_brick() -> None:
    """Add a brick on this server, which may replace a lost one. Self-heal then fills it. Raises HostError.

    A lost brick is removed from the volume and added again, because the other bricks mark all files as missing only
    for a newly added brick. `gluster volume heal VOLUME full` is no alternative: it would walk the empty brick, and
    find nothing to copy.
    """
    settings = read_settings()
    brick = settings.brick_path
    if brick_hosts() == {settings.local_host}:
        raise HostError(f"{brick} was the only copy of the shared files, and it is gone: mount its disk again")
    wait_for_peers("all servers with a brick to answer", lambda: is_connected_to(brick_hosts()))
    wait_for_consistent_bricks()
    remove_brick(settings.local_host)
    if brick.exists() and any(brick.iterdir()):
        # This folder is left from an earlier brick. Reusing it would bring back files that were deleted since.
        former_brick = Path(f"{brick}.before-{time.strftime('%Y%m%d-%H%M%S')}")
        files.move(brick, former_brick)
        print(f"the former brick of the shared files is in {former_brick}; delete it when you need the space")
    healing.pause()
    change_volume("add-brick", "replica", str(len(brick_hosts()) + 1), f"{settings.local_host}:{brick}", "force")


def wait_for_consistent_bricks() -> None:
    """Wait until no glusterd has a brick in memory that the volume does not have. Raises HostError.

    Such a brick remains if adding it has failed half way. The next change of the volume would store that brick on
    some servers only. Those servers and the remaining ones would then reject each other.
    """
    for _ in polls(SETTLE_TIMEOUT_S, POLL_S):
        hosts = sorted(connected_hosts() & {*brick_hosts(), read_settings().local_host})
        if not (stale_hosts := [host for host in hosts if query_brick_hosts(host) != brick_hosts()]):
            return
    remedy = f"run `systemctl restart glusterd` on {', '.join(stale_hosts)}, ten seconds apart, then apply again"
    raise HostError(f"an earlier change of the hosts with shared files was interrupted: {remedy}")


def query_brick_hosts(host: str) -> set[str]:
    """Ask glusterd on ``host`` which hosts have a brick. Returns an empty set if it does not answer.

    On a busy host about one query in 150 hangs after the TLS handshake, so the timeout is short.
    """
    try:
        stdout = run_gluster(
            f"--remote-host={host}", "volume", "info", read_settings().volume, timeout_s=INFO_TIMEOUT_S
        )
    except HostError:
        return set()
    return set(BRICK_LINE.findall(stdout))


def remove_brick(host: str) -> None:
    """Remove a host's brick from the volume, if it is still there. Raises HostError."""
    settings, remaining_hosts = read_settings(), brick_hosts() - {host}
    if host not in brick_hosts():
        return
    wait_for_consistent_bricks()
    healing.pause()
    try:
        change_volume("remove-brick", "replica", str(len(remaining_hosts)), f"{host}:{settings.brick_path}", "force")
    except HostError as error:
        # This server stores the change before its peers do. If the brick is gone here, the command has failed only on
        # a peer. A peer whose glusterd crashed while applying the change receives it again after its restart.
        if host in brick_hosts():
            raise
        wait_for_peers(f"a server to come back ({error})", lambda: is_connected_to(remaining_hosts))


def read_brick_reachability() -> dict[str, bool]:
    """Return for each host with a brick whether the client reaches it; empty if the client cannot be queried."""
    settings, reachability = read_settings(), {}
    # The client publishes its state in the virtual folder `.meta`, with one subfolder for each brick's connection.
    client_state = Path(settings.mount_point, ".meta/graphs/active")
    try:
        for connection in sorted(client_state.glob(f"{settings.volume}-client-*")):
            host = (connection / "options/remote-host").read_text().strip()
            reachability[host] = "connected = 1" in (connection / "private").read_text().splitlines()
    except OSError:
        return {}
    return reachability


def is_mounted() -> bool:
    """Return whether the volume is mounted, and enough servers are reachable to use it.

    A subprocess checks this, because a client that has never reached a server blocks its callers for ever. Even
    SIGKILL may not end the subprocess; `commands.run` then leaves it behind.
    """
    argv = ("mountpoint", "--quiet", read_settings().mount_point)
    return commands.run(argv, MOUNTPOINT_TIMEOUT_S, stdout=commands.DEVNULL, stderr=commands.DEVNULL).ok


def mount(unit: str) -> None:
    """Restart the client until the volume is mounted. Raises HostError.

    A restart is needed if the client fetched the volume's configuration before the options were set. Such a client
    keeps connecting without TLS, which the servers refuse.
    """
    if ACL_OPTION in read_settings().options:
        # Another server may be in `set_while_stopped`. The client reconnects by itself afterwards.
        holds_within(is_mounted, CLIENT_TIMEOUT_S, POLL_S)
    for _ in polls(MOUNT_TIMEOUT_S, interval_s=0):
        if is_mounted():
            return
        commands.run(("systemctl", "restart", unit), MOUNT_TIMEOUT_S, stderr=None)
        holds_within(is_mounted, CLIENT_TIMEOUT_S, POLL_S)
    if not is_mounted():
        raise HostError(
            f"{read_settings().mount_point} is not mounted after {MOUNT_TIMEOUT_S:g} s: see journalctl -u {unit}"
        )


def has_folder(path: str) -> bool:
    """Return whether a directory exists in the mounted volume.

    If the client hangs, the result is False. The apply then runs `mount`, which restarts the client.
    """
    return is_mounted() and Path(path).is_dir()


def mount_and_make_folder(unit: str, path: str, *owner: int) -> None:
    """Mount the volume and run `make_folder`. Raises HostError, OSError.

    Both are retried, because another server may have stopped the volume for a moment.
    """

    def attempt() -> None:
        # Check the mount again: a client that started too early can look mounted for a moment.
        mount(unit)
        make_folder(path, *owner)

    retry_call(attempt, (HostError, OSError), SETTLE_TIMEOUT_S, POLL_S)


def make_folder(path: str, uid: int, gid: int = 0) -> None:
    """Create the folder of an application. Only root can write to its parent, so no attacker can put a link there.

    Only the owner has access, so the group, whose GID may differ between hosts, does not matter. The setgid bit is
    not set. Programs copy a parent's mode to the folders that they create, and with setgid that would fail: the
    application's unit forbids setting this bit (RestrictSUIDSGID).
    """
    if not is_mounted():
        raise HostError(f"{read_settings().mount_point} is not mounted")
    folder = Path(path)
    folder.mkdir(mode=0o700, exist_ok=True)
    os.chown(folder, uid, gid, follow_symlinks=False)
    folder.chmod(0o700)
