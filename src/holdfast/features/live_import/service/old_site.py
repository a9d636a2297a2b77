"""The actions of a live import on the old server: store the import's state, and close and reopen the old site.

The state is called the *record*; see `features/live_import/cutover_state.py`. To *close* or *fence* the site is to
stop all writes to its database and upload folders. Only the *guard*, a systemd unit, closes and reopens the site. The
guard works on its own, so the site reopens at the deadline even if the cluster and the operator are gone, or the
server has rebooted.

The old server may have Python 3.8, so this module uses nothing newer. For the same reason it cannot use
`host/files.py` and `host/commands.py`.
"""

from __future__ import annotations

import fcntl
import json
import os
import pwd
import re
import shutil
import signal
import stat
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from holdfast.features.live_import import cutover_state
from holdfast.features.live_import.cutover_state import Record

# How long to wait for uploads in progress to finish after their folder has been closed.
WRITERS_TIMEOUT_S = 2.0
# How often the record is read during a cutover, and at other times.
BUSY_INTERVAL_S, IDLE_INTERVAL_S = 0.02, 0.25


class OldSiteError(Exception):
    """A step on the old server has failed."""


class OldSite:
    """The files of one live import in ``folder``.

    - ``record.json``: the `Record`.
    - ``setup.json``: the settings of the import.
      - ``database`` and ``folders``: the database and the upload folders to close.
      - ``sources``: the folders from which uploads are read; local copies if ``folders`` are on a shared file system.
      - ``check``: a command that fails while those local copies are out of date.
      - ``keys_file`` and ``uid``: the login user's authorized_keys file, and that file's owner.
    - ``access.json``: the `Grant` of each host in ``grants``, and the Unix time ``expires_at_s`` at which they end.
    - ``undo.json``: pairs of a change's description and the commands that undo it.
    - ``fence.json``: the commands that ``close`` and ``reopen`` the database.
    - ``closed.json``: the owner and mode that each closed upload folder had.
    - ``fenced_at.json``: when the site was last closed, as a Unix time in nanoseconds.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def load(self, name: str, default: Any = None) -> Any:
        """Return the data in one of the files, or ``default`` if it is missing."""
        try:
            return json.loads((self.folder / f"{name}.json").read_text())
        except FileNotFoundError:
            return default

    def store(self, name: str, data: object) -> None:
        """Write one of the files durably."""
        write_file(self.folder / f"{name}.json", json.dumps(data).encode())

    def read_record(self) -> Record:
        """Return the record. It is read under the lock, so that a change is seen only once it is on disk."""
        with self.locked():
            return self._load_record()

    def _load_record(self) -> Record:
        record = Record(**self.load("record", {}))
        return replace(record, jobs=tuple(record.jobs), edges=tuple(record.edges), votes=tuple(record.votes))

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Hold the lock that every reader and writer of the record takes."""
        with (self.folder / "lock").open("a") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield

    def update(self, change: Callable[[Record], Record]) -> Record:
        """Change the record atomically, and return the result."""
        with self.locked():
            record = self._load_record()
            changed_record = change(record)
            if changed_record != record:
                self.store("record", asdict(changed_record))
            return changed_record

    def guard_once(self) -> Record:
        """Advance the record, and close or reopen the site if the record says so. Raises OldSiteError, OSError."""
        record = self.update(lambda current: cutover_state.advance(current, read_boot_id(), time.monotonic()))
        if record.state == cutover_state.CLOSING:
            try:
                self.close(record.deadline_s)
            except (OldSiteError, OSError) as error:
                failure = f"the old site could not be closed: {error}"
                return self.update(lambda current: replace(current, failure=failure))
            return self.update(lambda current: current.enter(cutover_state.FENCED))
        if record.state == cutover_state.REOPENING:
            self.reopen()
            return self.update(lambda current: current.enter(cutover_state.FOLLOWING))
        return record

    def close(self, deadline_s: float) -> None:
        """Stop all writes to the upload folders and to the database. Raises OldSiteError, OSError."""
        setup = self.load("setup")
        folders = setup["folders"]
        # After an interruption the folders may already be closed, so do not overwrite their stored modes.
        if self.load("closed") is None:
            statuses = {folder: Path(folder).stat() for folder in folders}
            self.store("closed", {path: (status.st_uid, status.st_mode) for path, status in statuses.items()})
        # Let only root enter the folders. Unlike a read-only mount, this also works in containers and after a reboot.
        for folder in folders:
            _set_access(folder, os.geteuid(), 0o700)
        for command in self.load("fence", {}).get("close", ()):
            run_command({**command, "timeout_s": min(command["timeout_s"], deadline_s - time.monotonic())})
        # Check the local copies too: a file that another host is creating in a shared folder is also open there.
        _wait_for_writers([*folders, *setup["sources"]])
        if setup["check"]:
            _run_until_success(setup["check"])
        self.store("fenced_at", time.time_ns())

    def reopen(self) -> None:
        """Undo `close`, even if it was only partly done. Raises OldSiteError, OSError."""
        for command in self.load("fence", {}).get("reopen", ()):
            run_command(command)
        for folder, (owner, mode) in (self.load("closed") or {}).items():
            # Skip unchanged folders. If closing one failed, resetting it would fail too and keep the site closed.
            status = Path(folder).stat()
            if (status.st_uid, status.st_mode) != (owner, mode):
                _set_access(folder, owner, stat.S_IMODE(mode))
        self.store("closed", None)

    def make_change(self, description: str, apply: list[Any], undo: list[Any]) -> None:
        """Make a `SourceChange`, after storing how to undo it. Raises OldSiteError."""
        changes = self.load("undo", [])
        if description not in dict(changes):
            self.store("undo", [*changes, (description, undo)])
        for command in apply:
            run_command(command)

    def undo_changes(self) -> None:
        """Undo all changes, the last one first. Raises OldSiteError."""
        changes = self.load("undo", [])
        while changes:
            _, undo_commands = changes.pop()
            for command in undo_commands:
                run_command(command)
            self.store("undo", changes)

    def set_keys(self, entries: list[str], *, keep_earlier: bool = False) -> None:
        """Put entries into the login user's authorized keys, by default in place of this import's earlier ones."""
        setup, comment = self.load("setup"), f" holdfast-cutover-{self.folder.name}\n".encode()
        path = Path(setup["keys_file"])
        if entries and not path.parent.exists():
            path.parent.mkdir(mode=0o700)
            os.chown(path.parent, setup["uid"], -1)
        old_lines = path.read_bytes().splitlines(keepends=True) if path.exists() else []
        # The new lines go first, because the file may lack a final newline.
        lines = [entry.encode() + comment for entry in entries]
        lines += (line for line in old_lines if keep_earlier or not line.endswith(comment))
        if lines:
            write_file(path, b"".join(lines), setup["uid"])
        elif old_lines:
            path.unlink()

    def delete(self) -> None:
        """Delete the folder, and its parent if no other import uses that."""
        shutil.rmtree(self.folder)
        with suppress(OSError):
            self.folder.parent.rmdir()
        os.sync()


def guard(site: OldSite) -> None:
    """Run `OldSite.guard_once` forever. After an error, systemd starts the guard again."""
    while True:
        sleep_before_polling(site.guard_once())


def sleep_before_polling(record: Record) -> None:
    """Sleep until the record should be read again."""
    is_busy = record.state in (cutover_state.VERIFYING, *cutover_state.PAUSED_STATES)
    time.sleep(BUSY_INTERVAL_S if is_busy else IDLE_INTERVAL_S)


def read_boot_id() -> str:
    """Return the value that changes when the server is restarted."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def run_command(command: dict[str, Any]) -> str:
    """Run a `Command`, given as JSON data, and return its output. Raises OldSiteError, OSError."""
    argv, program = command["argv"], command["argv"][0]
    if command["user"] != "root":
        # Unlike runuser, setpriv does not write two lines to the journal for every command.
        user = pwd.getpwnam(command["user"])
        identity = [f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--init-groups"]
        argv = ["setpriv", *identity, "env", f"HOME={user.pw_dir}", *argv]
    pipe = subprocess.PIPE
    with subprocess.Popen(argv, stdin=pipe, stdout=pipe, stderr=pipe, cwd="/", start_new_session=True) as process:
        try:
            stdout, stderr = process.communicate(command["stdin"].encode(), max(command["timeout_s"], 0))
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            raise OldSiteError(f"{program} timed out") from None
    if process.returncode:
        last_lines = " / ".join((stderr or stdout).decode(errors="replace").strip().splitlines()[-6:])
        raise OldSiteError(f"{program}: exit code {process.returncode}: {last_lines}")
    return stdout.decode(errors="replace")


def write_file(path: Path, data: bytes, new_owner: int = -1) -> None:
    """Replace a file atomically and durably. It keeps its owner and mode; a new file is private to ``new_owner``."""
    path = path.resolve()
    temporary_path = path.with_name(f".{path.name}.holdfast")
    temporary_path.unlink(missing_ok=True)
    with os.fdopen(os.open(temporary_path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        if path.exists():
            status = path.stat()
            os.fchown(file.fileno(), status.st_uid, status.st_gid)
            os.fchmod(file.fileno(), stat.S_IMODE(status.st_mode))
        else:
            os.fchown(file.fileno(), new_owner, -1)
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    temporary_path.replace(path)
    with _open_folder(str(path.parent)) as descriptor:
        os.fsync(descriptor)


@contextmanager
def _open_folder(folder: str) -> Iterator[int]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _set_access(folder: str, owner: int, mode: int) -> None:
    with _open_folder(folder) as descriptor:
        os.fchown(descriptor, owner, -1)
        os.fchmod(descriptor, mode)
        os.fsync(descriptor)


def _wait_for_writers(folders: list[str]) -> None:
    """Wait until no process can write through something that it opened before its folder was closed."""
    deadline_s = time.monotonic() + WRITERS_TIMEOUT_S
    while folders and (writer := _find_writer(tuple(f"{folder}/" for folder in folders))):
        if time.monotonic() > deadline_s:
            raise OldSiteError(writer)
        time.sleep(BUSY_INTERVAL_S)


def _run_until_success(command: dict[str, Any]) -> None:
    """Repeat a check that fails until the last writes have been replicated. Raises OldSiteError."""
    deadline_s = time.monotonic() + WRITERS_TIMEOUT_S
    while time.monotonic() < deadline_s:
        with suppress(OldSiteError):
            run_command(command)
            return
    run_command(command)


def _find_writer(prefixes: tuple[str, ...]) -> str:
    """Describe a process that can still write below one of the closed folders ``prefixes``; "" if there is none."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            for link in _list_handles(process):
                with suppress(OSError):
                    path = os.readlink(link)  # noqa: PTH115 (Path.readlink needs Python 3.9)
                    # A deleted file has no hard links, and is ignored.
                    if not path.startswith(prefixes) or not link.stat().st_nlink:
                        continue
                    # A path that starts in a subfolder does not pass the closed folder. Root needs no such handle.
                    if link.is_dir() and process.stat().st_uid != 0:
                        return f"process {process.name} works in the folder {path}"
                    # The link's own mode shows how the file was opened.
                    if link.is_file() and link.lstat().st_mode & stat.S_IWUSR:
                        return f"process {process.name} keeps {path} open for writing"
    return ""


def _list_handles(process: Path) -> Iterator[Path]:
    """Yield the links in /proc to a process's working directory, root, open files and shared mappings."""
    yield from (process / "cwd", process / "root")
    yield from (process / "fd").iterdir()
    # Reading every link in map_files would lengthen the pause, since most are libraries.
    for start, end in re.findall(rb"^0*(\w+)-0*(\w+) ...s ", (process / "maps").read_bytes(), re.MULTILINE):
        yield process / "map_files" / f"{start.decode()}-{end.decode()}"
