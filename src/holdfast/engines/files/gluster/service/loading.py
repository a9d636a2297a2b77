"""Bulk load: send a local directory tree to all bricks at once, bypassing GlusterFS.

Through the mount, each new file costs a dozen round trips and waits several times for three disks. In a bulk
load, every brick stores the same tree with the same gfids, which are GlusterFS's file IDs (see `receiving.py`). One
rename through the mount then makes the tree visible.
"""

import os
import pwd
import ssl
import stat
import time
import uuid
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from holdfast.host import files, peers, records
from holdfast.host.errors import HostError

from .facts import read_settings
from .receiving import (
    CHUNK_BYTES,
    END_LINE,
    LANDING_FOLDER,
    STALL_TIMEOUT_S,
    TREE_NAME,
    LoadAnnouncement,
    LoadReply,
    TreeItem,
)
from .witness import WitnessRequest, connect_to_witness

# The space that an entry needs besides its contents: an inode, the rest of its last block, and a folder for
# GlusterFS's internal link to the entry (see `handles.py`).
OVERHEAD_BYTES = 8192
NOGROUP_GID = 65534
REPORT_INTERVAL_S = 1.0
Connections = Mapping[str, ssl.SSLSocket]


def load_tree(source: Path, target: Path) -> None:
    """Copy the directory ``source`` to ``target``, a new entry directly inside an application's shared folder.

    The copy belongs to the owner of that folder. ``source`` must be writable only by root. Prints the bytes sent so
    far about once a second. Raises HostError or OSError, for example if a brick is out of service; in that case
    ``target`` is not created.
    """
    settings = read_settings()
    if target.parent.parent != Path(settings.mount_point):
        raise HostError(f"{target} is not directly inside a shared folder")
    uid, hosts = target.parent.stat().st_uid, tuple(settings.servers)
    announcement = LoadAnnouncement(hosts, measure_tree(source), uid, _primary_group(uid), time.time_ns())
    landing_folder = Path(settings.mount_point, LANDING_FOLDER)
    with ExitStack() as stack:
        connections = {}
        for host in hosts:
            with _errors_for_host(host):
                connections[host] = stack.enter_context(connect_to_witness(host))
        for connection in connections.values():
            peers.send(connection, WitnessRequest(settings.local_host, bulk_load=announcement))
        _await_replies(connections)
        # The tree first appears in the landing folder, from which it is renamed to ``target``. Each receiver now
        # holds a lock on its brick, so no other load can be using the landing folder.
        files.discard(landing_folder)
        landing_folder.mkdir(0o700)
        try:
            for chunk in pack_tree(source):
                _send(connections, chunk)
            _await_replies(connections)
            # All bricks have stored the tree, so tell them to commit it.
            _send(connections, END_LINE)
            _await_replies(connections)
            files.move(landing_folder / TREE_NAME, target)
        finally:
            with suppress(OSError):
                files.discard(landing_folder)


def measure_tree(source: Path) -> int:
    """Return the bytes that a tree needs on a brick. Raises HostError if a bulk load cannot copy it exactly."""
    disk_bytes = 0
    for _, path, status in _walk(source):
        is_ordinary = stat.S_IFMT(status.st_mode) in (stat.S_IFDIR, stat.S_IFREG, stat.S_IFLNK)
        # `st_blocks` counts units of 512 bytes.
        has_large_holes = status.st_size > 2 * status.st_blocks * 512 + CHUNK_BYTES
        has_attributes = any(name.startswith("user.") for name in os.listxattr(path, follow_symlinks=False))
        if not is_ordinary or has_large_holes or has_attributes:
            raise HostError(f"{path.name!a} is a special or sparse file, or has extended attributes")
        disk_bytes += status.st_size + OVERHEAD_BYTES
    return disk_bytes


def pack_tree(source: Path) -> Iterator[bytes]:
    """Yield the items of a tree and their contents in large chunks, and print the progress. Raises OSError."""
    buffer, sent_bytes, reported_at = bytearray(), 0, time.monotonic()
    for depth, path, status in _walk(source):
        size_bytes = 0 if stat.S_ISDIR(status.st_mode) else status.st_size
        name = path.name if depth else TREE_NAME
        item = TreeItem(depth, name, str(uuid.uuid4()), status.st_mode, status.st_mtime_ns, size_bytes)
        buffer += records.to_json(item).encode() + b"\n"
        for chunk in _read_contents(path, status):
            buffer += chunk
            sent_bytes += len(chunk)
            if len(buffer) >= CHUNK_BYTES:
                yield bytes(buffer)
                buffer.clear()
            if time.monotonic() - reported_at > REPORT_INTERVAL_S:
                print(sent_bytes, flush=True)
                reported_at = time.monotonic()
    yield bytes(buffer + END_LINE)


def _walk(source: Path) -> Iterator[tuple[int, Path, os.stat_result]]:
    """Yield the depth, path and status of all entries, each directory right before its contents."""
    pending = [(0, source)]
    while pending:
        depth, path = pending.pop()
        status = path.lstat()
        yield depth, path, status
        if stat.S_ISDIR(status.st_mode):
            pending += ((depth + 1, child) for child in path.iterdir())


def _read_contents(path: Path, status: os.stat_result) -> Iterator[bytes]:
    """Yield an entry's contents, in at least one chunk. Raises HostError if their length has changed."""
    if not stat.S_ISREG(status.st_mode):
        # Path.readlink() would normalise the path that the link contains.
        yield os.readlink(os.fsencode(path)) if stat.S_ISLNK(status.st_mode) else b""  # noqa: PTH115
        return
    with path.open("rb") as file:
        # Read no more than the announced size: the receiver would parse the excess as further items.
        for offset in range(0, status.st_size or 1, CHUNK_BYTES):
            expected_bytes = min(CHUNK_BYTES, status.st_size - offset)
            if len(chunk := file.read(expected_bytes)) != expected_bytes:
                raise HostError(f"{path.name!a} has changed during the load")
            yield chunk


def _primary_group(uid: int) -> int:
    """Return a user's primary group, or `NOGROUP_GID` if the user does not exist yet, as on a new server."""
    try:
        return pwd.getpwuid(uid).pw_gid
    except KeyError:
        return NOGROUP_GID


def _send(connections: Connections, chunk: bytes) -> None:
    for host, connection in connections.items():
        with _errors_for_host(host):
            connection.sendall(chunk)


def _await_replies(connections: Connections) -> None:
    for host, connection in connections.items():
        with _errors_for_host(host):
            reply = next(peers.receive(LoadReply, connection, STALL_TIMEOUT_S))
        if reply.error:
            raise HostError(f"host {host}: {reply.error}")


@contextmanager
def _errors_for_host(host: str) -> Iterator[None]:
    """Convert connection errors into HostError, with the host's name in the message."""
    try:
        yield
    except peers.PEER_ERRORS as error:
        raise HostError(f"host {host}: {error}") from error
