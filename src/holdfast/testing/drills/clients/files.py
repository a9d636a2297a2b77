"""A client of a shared folder: it shortens, deletes and adds files, and reads them through every host's mount."""

import asyncio

from holdfast.common.quoting import shell_argv
from holdfast.ssh.connection import WireError
from holdfast.testing.drills.check.files import CHANGED_TEXT, ORIGINAL_TEXT, FileChange, FileHistory, Listing
from holdfast.testing.drills.clients.base import DRILL_NAMESPACE, Clock, Load, LoadError, LoadPace
from holdfast.testing.drills.connections import HostConnections

# The client makes this many changes, each to a different file. The result therefore does not depend on their order,
# which a fault may disturb.
FILE_COUNT = 45
# A file's name starts with the change that is made to it.
CHANGE_KINDS = ("shortened", "deleted", "added")
CHANGES_PER_S, LISTINGS_PER_S = 0.5, 1.0
# The arguments are the test folder, the files' text, and the files' names. The script fails unless the folder's
# parent is mounted.
_CREATE_SCRIPT = """set -e
mountpoint -q "${1%/*}"
rm -rf "$1"
mkdir "$1"
for name in $3; do echo "$2" >"$1/$name"; done
"""
_WRITE_SCRIPT = 'echo "$2" | dd of="$1" conv=fsync status=none'
# This script prints the content of all files in the form NAME:TEXT.
_LIST_SCRIPT = 'cd "$1" && grep --recursive --text ""'


class FileLoad(Load):
    """Changes files in a dedicated folder below ``mount``, which all ``hosts`` have mounted."""

    def __init__(
        self, connections: HostConnections, mount: str, hosts: tuple[str, ...], pace: LoadPace, clock: Clock
    ) -> None:
        super().__init__(pace, clock)
        self._connections, self._folder, self._hosts = connections, f"{mount}/{DRILL_NAMESPACE}", hosts
        self._changes: list[FileChange] = []
        self._listings: list[Listing] = []

    @property
    def history(self) -> FileHistory:
        """The acknowledged changes and the complete listings so far."""
        return FileHistory(tuple(self._changes), tuple(self._listings))

    async def prepare(self) -> None:
        """Create the files that will be shortened or deleted. Raises LoadError."""
        names = [name for name in map(_file_name, range(FILE_COUNT)) if not name.startswith("added")]
        argv = shell_argv(_CREATE_SCRIPT, self._folder, ORIGINAL_TEXT, " ".join(names))
        if await self._run(self._hosts[0], argv) is None:
            raise LoadError(f"cannot create files in {self._folder} on {self._hosts[0]}")

    async def start(self, begun_s: float) -> None:
        """Start changing and listing the files."""
        self._scheduler.begin(CHANGES_PER_S, self._change, begun_s)
        self._scheduler.begin(LISTINGS_PER_S, self._list_on_next_host, begun_s)

    async def read_back(self) -> None:
        """Read all files once more on every host."""
        for host in self._hosts:
            if not await self._list(host):
                self.read_errors[f"files@{host}"] = f"cannot read {self._folder}"

    async def clear(self) -> None:
        """Remove the folder. Raises LoadError."""
        if await self._run(self._hosts[0], ("rm", "-rf", self._folder)) is None:
            raise LoadError(f"cannot remove {self._folder}")

    async def _change(self, number: int, _intended_s: float) -> None:
        if number >= FILE_COUNT:
            return
        name = _file_name(number)
        path = f"{self._folder}/{name}"
        content = None if name.startswith("deleted") else CHANGED_TEXT
        # Each host in turn makes three changes: it shortens a file, deletes one, and adds one.
        host = self._hosts[(number // len(CHANGE_KINDS)) % len(self._hosts)]
        argv = shell_argv(_WRITE_SCRIPT, path, content) if content else ("rm", path)
        if await self._run(host, argv) is not None:
            self._changes.append(FileChange(name, content, self._clock()))

    async def _list_on_next_host(self, number: int, _intended_s: float) -> None:
        await self._list(self._hosts[number % len(self._hosts)])

    async def _list(self, host: str) -> bool:
        """Read all files on a host and record their contents. Return whether they could be read."""
        started_s = self._clock()
        stdout = await self._run(host, shell_argv(_LIST_SCRIPT, self._folder))
        if stdout is None:
            return False
        contents = dict(line.split(":", 1) for line in stdout.splitlines())
        self._listings.append(Listing(host, started_s, contents))
        return True

    async def _run(self, host: str, argv: tuple[str, ...]) -> str | None:
        """Return a command's output, or None if it failed or the host did not answer."""
        try:
            output = await asyncio.wait_for(self._connections.run(host, argv), self._pace.give_up_s)
        except (WireError, TimeoutError):
            return None
        return None if output.exit_code else output.stdout


def _file_name(number: int) -> str:
    change_kind = CHANGE_KINDS[number % len(CHANGE_KINDS)]
    return f"{change_kind}-{number}"
