"""Copy an old site's files into a folder of the application, with rsync.

Only files whose size or time differs are sent. They are staged in the hidden subfolder `INCOMING`, so that an
interrupted import can resume. Once all have arrived, `service/publish.py` puts them in place.

Creating files in a shared folder is slow. Files for a shared folder are therefore first sent to a *spool* on the
host's own disk. A *bulk load* (see `SharedFolderTerms`) then creates `INCOMING` from the spool.
"""

import asyncio
import json
import os
import re
import shutil
import socket
import stat
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import AbstractContextManager, aclosing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryFile

from holdfast.common.errors import UsageError
from holdfast.core.contract.templates import program_source
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet
from holdfast.features.app_import.inventory import list_unwanted, measure_folder, read_inventory, select_changed
from holdfast.features.app_import.source import PIECE_BYTES
from holdfast.features.app_import.uploads import INCOMING, FileTree, Size, UploadFolder, free_bytes
from holdfast.ssh.connection import Wire, WireError, single_chunk

# Files are sent in parallel streams, because in a shared folder each file waits for several round trips and disks.
# The number of streams stays below sshd's limit of ten sessions per connection.
MAX_STREAMS, FILES_PER_STREAM = 6, 50
STALL_TIMEOUT_S = 300
# How long to wait for the server's error message after the local rsync has failed.
SERVER_ERROR_TIMEOUT_S = 5
SLOW_COPY_NOTICE = "the files are copied one by one, which is slower"
# The script that rsync runs in place of ssh. It writes the command line of rsync's server side to an inherited
# socket, and then relays rsync's data through that socket. `_run_server` has the other end.
_REMOTE_SHELL = 'link=$0; shift; printf "%s\\n" "$*" >&"$link"; cat <&0 >&"$link" & exec cat <&"$link"'
# The line that --itemize-changes prints for a file. The group is the file's name.
_ITEMIZED_FILE = re.compile(rb"[<.]f.{7,9} \| (.*)\n")
_OCTAL_ESCAPE = re.compile(rb"\\#([0-7]{3})")


@dataclass(frozen=True, slots=True)
class Reporter:
    """How a transfer informs the operator.

    ``progress`` takes the name of a phase and its size in bytes. Its context manager yields a function, which the
    transfer calls with the number of bytes done so far.
    """

    progress: Callable[[str, int], AbstractContextManager[Callable[[int], None]]]
    notice: Callable[[str], None]


def require_copy_tool() -> None:
    """Raise UsageError if this computer has no rsync."""
    if not shutil.which("rsync"):
        raise UsageError("importing files needs the program rsync, which is not on this computer: install it")


async def require_space(fleet: Fleet, imports: Sequence[tuple[UploadFolder, FileTree]]) -> None:
    """Raise RunError unless each host has space for all changed files in addition to the existing ones.

    Raises WireError.
    """
    for host, wire in fleet.wires.items():
        host_imports = [(folder, tree) for folder, tree in imports if folder.member.host == host]
        needed_bytes = sum(tree.size.size_bytes for _, tree in host_imports)
        available_bytes = min([await free_bytes(wire, folder) for folder, _ in host_imports], default=0)
        if needed_bytes > available_bytes:
            # Not all files fit, so count only the changed ones. That is slower, because the folders must be listed.
            changes = [select_changed(tree, await read_inventory(wire, folder)) for folder, tree in host_imports]
            needed_bytes = sum(changed_tree.size.size_bytes for changed_tree in changes)
        if needed_bytes > available_bytes:
            raise RunError(
                f"the new files need {needed_bytes / 1e6:,.0f} MB, but {host} has room for "
                f"{available_bytes / 1e6:,.0f} MB beside the existing files; nothing was changed. Make room on that "
                "disk, or get a larger one"
            )


async def replace_files(wire: Wire, folder: UploadFolder, tree: FileTree, reporter: Reporter) -> Size:
    """Replace the contents of ``folder`` with ``tree``, and return the folder's new size. Raises WireError."""
    # List the folder before the transfer. Only listed files may be deleted afterwards, because a file that the
    # application writes during the transfer is in no backup yet.
    inventory = await read_inventory(wire, folder)
    changed_tree = replace(select_changed(tree, inventory), attributes=tree.attributes)
    # With a trailing slash, `list_unwanted` keeps the directory itself, even if none of its contents are wanted.
    entries = (f"{name}/" if stat.S_ISDIR(mode) else name for name, (mode, _) in tree.attributes.items())
    unwanted = list_unwanted(inventory, {*tree.sizes, *entries, *folder.mount_points})
    counts = f"{len(changed_tree.sizes):,} of {len(tree.sizes):,}"
    reporter.notice(f"{counts} files are new or changed in {folder.folder} on {folder.member.host}")
    await deliver(wire, folder, changed_tree, reporter)
    size = await publish(wire, folder, changed_tree, unwanted)
    # A file that serves as a mount point is not part of the import, so it is left out of the size.
    mount_entries = [inventory[name] for name in folder.mount_points if name in inventory]
    mount_file_sizes = [entry.size_bytes for entry in mount_entries if entry.is_file]
    return Size(size.file_count - len(mount_file_sizes), size.size_bytes - sum(mount_file_sizes))


async def deliver(wire: Wire, folder: UploadFolder, tree: FileTree, reporter: Reporter) -> None:
    """Copy files into the subfolder `INCOMING`, with a bulk load if possible. Raises WireError."""
    if folder.bulk_load:
        spool_path = f"{folder.bulk_load.spool}/{Path(folder.bulk_load.target).name}"
        # If an interrupted import has left INCOMING in the shared folder, resume there and skip the bulk load.
        is_new_import = (await wire.run(folder.command_inside(("test", "-e", INCOMING)))).exit_code != 0
        is_loaded = is_new_import and tree.sizes and await _bulk_load(wire, folder, spool_path, tree, reporter)
        await _run_without_timeout(wire, ("rm", "-rf", spool_path))
        if is_loaded:
            return
    await send(wire, folder, tree, reporter)


async def _bulk_load(wire: Wire, folder: UploadFolder, spool_path: str, tree: FileTree, reporter: Reporter) -> bool:
    """Send files to the spool and load them from there. If that is impossible, report why and return False."""
    assert folder.bulk_load
    await _run_without_timeout(wire, ("install", "-d", "-m", "700", folder.bulk_load.spool, spool_path))
    spool = UploadFolder(folder.member, ".", lambda argv: ("env", f"STATE_DIRECTORY={spool_path}", *argv))
    # Twice the size is needed, because the spool and this host's copy of the shared folder may be on one disk.
    if await free_bytes(wire, spool) < 2 * tree.size.size_bytes:
        reporter.notice(f"{SLOW_COPY_NOTICE}: {folder.member.host} has no space for a temporary copy")
        return False
    await send(wire, spool, tree, reporter)
    argv = (*folder.bulk_load.command, f"{spool_path}/{INCOMING}", f"{folder.bulk_load.target}/{INCOMING}")
    try:
        with reporter.progress("files to the shared folder", tree.size.size_bytes) as on_progress:
            async for line in wire.lines(argv, single_chunk(b"")):
                on_progress(int(line))
    except WireError as error:
        if wire.is_lost():
            raise
        reporter.notice(f"{SLOW_COPY_NOTICE}: {error}")
        return False
    return True


async def send(wire: Wire, folder: UploadFolder, tree: FileTree, reporter: Reporter) -> None:
    """Copy files into the subfolder `INCOMING`, skipping files that an earlier run has copied.

    Raises WireError.
    """
    names, done_bytes = list(tree.sizes), 0
    staged_sizes = {tree.staged_name(name): size_bytes for name, size_bytes in tree.sizes.items()}

    async def copy_batch(batch: Sequence[str], on_progress: Callable[[int], None]) -> None:
        nonlocal done_bytes
        async with aclosing(_rsync(wire, folder, tree, batch)) as copied_names:
            async for name in copied_names:
                done_bytes += staged_sizes.get(name, 0)
                on_progress(done_bytes)

    # Create the folder first: if two rsync processes created it at the same time, one would fail.
    await _run_without_timeout(wire, folder.command_inside(("mkdir", "-p", INCOMING)))
    stream_count = MAX_STREAMS if folder.is_shared else 1
    batch_size = max(FILES_PER_STREAM, len(names) // stream_count + 1)
    try:
        with reporter.progress(f"files to {folder.member.host}", tree.size.size_bytes) as on_progress:
            async with asyncio.TaskGroup() as streams:
                for start in range(0, len(names), batch_size):
                    streams.create_task(copy_batch(names[start : start + batch_size], on_progress))
    except* WireError as failures:
        raise failures.exceptions[0] from None


async def publish(wire: Wire, folder: UploadFolder, sent_files: FileTree, unwanted: Sequence[str]) -> Size:
    """Put ``sent_files`` in place, then delete the files and folders named in ``unwanted``.

    Returns the folder's resulting size. Raises WireError.
    """
    argv = folder.command_inside(("python3", "-Xutf8", "-I", "-c", program_source(__package__, "publish"), INCOMING))
    destinations = {sent_files.staged_name(name): name for name in sent_files.sizes}
    request = {"sent": destinations, "unwanted": unwanted, "attributes": sent_files.attributes}
    await _run_without_timeout(wire, argv, json.dumps(request).encode())
    return await measure_folder(wire, folder)


async def _run_without_timeout(wire: Wire, argv: Sequence[str], stdin: bytes = b"") -> str:
    """Return the output of a command, however long it takes. Raises WireError."""
    return "\n".join([line async for line in wire.lines(argv, single_chunk(stdin))])


def _format_list_entry(tree: FileTree, name: str) -> bytes:
    """Return a file's entry for --files-from. rsync drops the part of a path before "/./"."""
    path = "/./".join(name.rsplit("/", 1)) if name in tree.flattened else name
    # Without "./", a name that begins with "#" would be a comment.
    return os.fsencode(f"./{path}\0")


async def _rsync(wire: Wire, folder: UploadFolder, tree: FileTree, names: Sequence[str]) -> AsyncGenerator[str]:
    """Copy files into the subfolder `INCOMING`, and yield the staged name of each. Raises WireError."""
    local_end, rsync_end = socket.socketpair()
    with local_end, rsync_end, TemporaryFile() as listing, TemporaryFile() as stderr:
        listing.writelines(_format_list_entry(tree, name) for name in names)
        listing.seek(0)
        # --inplace saves a rename for each file. It is safe after an interruption: an unfinished file does not have
        # the source's modification time yet, so the next run sends it again.
        argv = (
            *("rsync", "--times", "--omit-dir-times", "--force", "--chmod=Du=rwx,Dgo=rx,Fu=rw,Fgo=r", "--inplace"),
            *("--files-from=-", "--from0", "-ii", "--out-format=%i | %n", f"--timeout={STALL_TIMEOUT_S}"),
            *("--blocking-io", f"--rsh=bash -c '{_REMOTE_SHELL}' {rsync_end.fileno()}"),
            *(f"{tree.root.resolve()}/", f"server:{INCOMING}/"),
        )
        process = await asyncio.create_subprocess_exec(
            *argv, stdin=listing, stdout=asyncio.subprocess.PIPE, stderr=stderr, pass_fds=[rsync_end.fileno()]
        )
        rsync_end.close()
        server = asyncio.create_task(_run_server(wire, folder, local_end))
        try:
            assert process.stdout
            async for line in process.stdout:
                if item := _ITEMIZED_FILE.fullmatch(line):
                    yield os.fsdecode(_OCTAL_ESCAPE.sub(lambda escape: bytes([int(escape[1], 8)]), item[1]))
            exit_code, server_error = await process.wait(), ""
            if exit_code:
                with suppress(TimeoutError):
                    server_error = await asyncio.wait_for(server, SERVER_ERROR_TIMEOUT_S)
                stderr.seek(0)
                reason = server_error or stderr.readline().decode(errors="replace").strip()
                raise WireError(f"files for {folder.folder} on {folder.member.host} were not copied: {reason}")
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            server.cancel()
            await asyncio.wait([server])
            await process.wait()


async def _run_server(wire: Wire, folder: UploadFolder, rsync_socket: socket.socket) -> str:
    """Run rsync's server command on the host, connected to the local rsync. Returns its error message, or ""."""
    reader, writer = await asyncio.open_unix_connection(sock=rsync_socket)

    async def requests() -> AsyncIterator[bytes]:
        while chunk := await reader.read(PIECE_BYTES):
            yield chunk

    try:
        argv = (await reader.readline()).decode().split()
        async with aclosing(wire.pipe(folder.command_inside(argv), requests())) as responses:
            async for chunk in responses:
                writer.write(chunk)
                await writer.drain()
    except WireError as error:
        return str(error)
    except ConnectionError:
        # The local rsync has exited, and reports the reason itself.
        pass
    finally:
        writer.close()
    return ""
