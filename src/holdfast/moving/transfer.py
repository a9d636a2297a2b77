"""Copying an old site's files into a folder of the application, with rsync.

Only files whose size or time differs are sent. They wait in a hidden folder, where an interrupted import finds them
again, and `service/publish.py` puts them in place when all have arrived.
"""

import asyncio
import json
import os
import re
import shutil
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing, suppress
from pathlib import Path
from tempfile import TemporaryFile

from holdfast.model.errors import UsageError
from holdfast.model.templates import program
from holdfast.moving.source import PIECE_BYTES
from holdfast.moving.uploads import INCOMING, FileTree, UploadFolder, room_bytes
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Fleet
from holdfast.wire.base import Wire, WireError, once

# In a shared folder each file waits for several round trips and disks. sshd allows a connection ten sessions.
MAX_STREAMS, FILES_PER_STREAM = 6, 50
STALL_TIMEOUT_S = 300
# rsync's remote shell. It sends the server's command line over an inherited socket, then connects rsync to that.
_REMOTE_SHELL = 'link=$0; shift; printf "%s\\n" "$*" >&"$link"; cat <&0 >&"$link" & exec cat <&"$link"'
# A line of --itemize-changes about a file: whether it is sent, and its name.
_ITEM = re.compile(rb"([<.])f.{7,9} \| (.*)\n")
_ESCAPE = re.compile(rb"\\#([0-7]{3})")


def require_program() -> None:
    """Raise UsageError if this computer has no rsync."""
    if not shutil.which("rsync"):
        raise UsageError("importing files needs the program rsync, which is not on this computer: install it")


async def changed_files(wire: Wire, place: UploadFolder, tree: FileTree) -> FileTree:
    """Return the files that the folder lacks, or has with another size or time. Raises WireError."""
    items = _rsync(wire, place, tree.root, list(tree.sizes), ".", "--dry-run")
    unchanged = {name async for name, differs in items if not differs}
    return tree.only(name for name in tree.sizes if name not in unchanged)


async def require_space(fleet: Fleet, imports: Sequence[tuple[UploadFolder, FileTree]]) -> None:
    """Raise RunError unless the changed files for all folders of a host fit beside the present ones there.

    Raises WireError.
    """
    for host, wire in fleet.wires.items():
        on_host = [(place, tree) for place, tree in imports if place.member.host == host]
        needed_bytes = sum(tree.size.size_bytes for _, tree in on_host)
        free_bytes = min([await room_bytes(fleet, place) for place, _ in on_host], default=0)
        if needed_bytes > free_bytes:
            needed_bytes = sum([(await changed_files(wire, place, tree)).size.size_bytes for place, tree in on_host])
        if needed_bytes > free_bytes:
            raise RunError(
                f"the new files have {needed_bytes / 1e6:,.0f} MB, and {host} has room for {free_bytes / 1e6:,.0f} "
                "MB beside its present ones; nothing was changed. Make room on that disk, or get a larger one"
            )


async def send(wire: Wire, place: UploadFolder, tree: FileTree, on_progress: Callable[[int], None]) -> None:
    """Copy files into the folder for incoming files, except those that an earlier run has copied.

    ``on_progress`` gets the bytes that are done. Raises WireError.
    """
    names, done_bytes = list(tree.sizes), 0

    async def copy(share: Sequence[str]) -> None:
        nonlocal done_bytes
        # --inplace saves a rename. An unfinished file has the wrong time, so the next run continues it.
        async with aclosing(_rsync(wire, place, tree.root, share, f"{INCOMING}/", "--inplace")) as items:
            async for name, _ in items:
                done_bytes += tree.sizes.get(name, 0)
                on_progress(done_bytes)

    share_length = max(FILES_PER_STREAM, len(names) // MAX_STREAMS + 1)
    try:
        async with asyncio.TaskGroup() as streams:
            for start in range(0, len(names), share_length):
                streams.create_task(copy(names[start : start + share_length]))
    except* WireError as failures:
        raise failures.exceptions[0] from None


async def publish(wire: Wire, place: UploadFolder, wanted: FileTree, sent: FileTree) -> None:
    """Put the ``sent`` files in place, and delete all that are not ``wanted``. Raises WireError."""
    argv = place.inside(("python3", "-I", "-c", program("holdfast.moving", "publish"), INCOMING))
    lists = {"wanted": list(wanted.sizes), "sent": list(sent.sizes)}
    async for _ in wire.lines(argv, once(json.dumps(lists).encode())):
        pass


async def _rsync(
    wire: Wire, place: UploadFolder, source: Path, names: Sequence[str], target: str, *options: str
) -> AsyncGenerator[tuple[str, bool]]:
    """Run rsync; yield the name of each file, and whether it differs. Raises WireError."""
    own_end, rsync_end = socket.socketpair()
    with own_end, rsync_end, TemporaryFile() as listing, TemporaryFile() as stderr:
        # Without "./", a name that begins with "#" would be a comment.
        listing.writelines(b"./" + os.fsencode(name) + b"\0" for name in names)
        listing.seek(0)
        argv = (
            *("rsync", "--times", "--omit-dir-times", "--force", "--chmod=Du=rwx,Dgo=rx,Fu=rw,Fgo=r", *options),
            *("--files-from=-", "--from0", "-ii", "--out-format=%i | %n", f"--timeout={STALL_TIMEOUT_S}"),
            *("--blocking-io", f"--rsh=bash -c '{_REMOTE_SHELL}' {rsync_end.fileno()}"),
            *(f"{source.resolve()}/", f"server:{target}"),
        )
        process = await asyncio.create_subprocess_exec(
            *argv, stdin=listing, stdout=asyncio.subprocess.PIPE, stderr=stderr, pass_fds=[rsync_end.fileno()]
        )
        rsync_end.close()
        server = asyncio.create_task(_run_server(wire, place, own_end))
        try:
            assert process.stdout
            async for line in process.stdout:
                if item := _ITEM.fullmatch(line):
                    name = _ESCAPE.sub(lambda escape: bytes([int(escape[1], 8)]), item[2])
                    yield os.fsdecode(name), item[1] == b"<"
            exit_code, server_error = await process.wait(), ""
            if exit_code:
                with suppress(TimeoutError):
                    server_error = await asyncio.wait_for(server, 5)
                stderr.seek(0)
                reason = server_error or stderr.readline().decode(errors="replace").strip()
                raise WireError(f"files for {place.folder} on {place.member.host} were not copied: {reason}")
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            server.cancel()
            await asyncio.wait([server])
            await process.wait()


async def _run_server(wire: Wire, place: UploadFolder, link: socket.socket) -> str:
    """Run the command that rsync asks for on the host, and connect the two. Returns its error, "" for none."""
    reader, writer = await asyncio.open_unix_connection(sock=link)

    async def requests() -> AsyncIterator[bytes]:
        while chunk := await reader.read(PIECE_BYTES):
            yield chunk

    try:
        argv = (await reader.readline()).decode().split()
        async with aclosing(wire.pipe(place.inside(argv), requests())) as answers:
            async for chunk in answers:
                writer.write(chunk)
                await writer.drain()
    except WireError as error:
        return str(error)
    except ConnectionError:
        # rsync has ended here, and says why itself.
        pass
    finally:
        writer.close()
    return ""
