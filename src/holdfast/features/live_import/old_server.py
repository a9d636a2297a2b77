"""The operator's connection to the old server of a live import.

A *live import* copies a running site from its old server into the cluster, until a *cutover* switches over. The old
server stores the state of the import (the *record*), and runs a *guard* that reopens the site if a cutover fails.
"""

import asyncio
import json
import re
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import TypeVar

from holdfast.common.errors import UsageError
from holdfast.core.contract.hooks.live_import import Command, LiveImport, SourceChange
from holdfast.core.contract.programs import module_source, with_imports
from holdfast.core.errors import RunError
from holdfast.features.live_import.cutover_state import Record
from holdfast.host import records
from holdfast.host.errors import HostError
from holdfast.ssh.client import connect
from holdfast.ssh.connection import Address, Wire, WireError
from holdfast.ssh.known_keys import KnownKeys
from holdfast.ssh.route import find_route

T = TypeVar("T")
PROGRAM = "holdfast.features.live_import.service.old_server"
REQUEST_TIMEOUT_S, LONG_TIMEOUT_S = 60.0, 900.0
_DESTINATION = re.compile(r"(?:([a-z_][\w.-]*)@)?([A-Za-z0-9][\w.-]*)(?::(\d{1,5}))?", re.ASCII)
_LAUNCHER = f"""import pathlib, sys
folder = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(folder))
from {PROGRAM} import main
main(folder, sys.argv[1:])
"""
# Reads a JSON object of paths and texts from stdin, and writes those files. The launcher is written last, so its
# presence proves that the installation is complete.
_UNPACK_SCRIPT = """import json, os, pathlib, sys
os.umask(0o077)
for name, text in json.load(sys.stdin).items():
    path = pathlib.Path(sys.argv[1], name)
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(f"{path}.new", "w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    os.replace(file.name, path)
"""


class WireShell:
    """A blocking `Shell` over an SSH connection. It must not be used from the event loop's thread."""

    def __init__(self, wire: Wire) -> None:
        self._wire, self._loop = wire, asyncio.get_running_loop()

    def run(self, command: Command) -> str:
        """Return the command's standard output. Raises HostError, WireError."""
        as_user = () if command.user == "root" else ("runuser", "-u", command.user, "--")
        argv = ("env", "--chdir=/", *as_user, *command.argv)
        call = self._wire.run(argv, command.stdin.encode(), command.timeout_s)
        output = asyncio.run_coroutine_threadsafe(call, self._loop).result()
        if output.exit_code:
            last_lines = " / ".join((output.stderr or output.stdout).strip().splitlines()[-6:])
            raise HostError(f"{command.argv[0]}: exit code {output.exit_code}: {last_lines}")
        return output.stdout


class OldServer:
    """The import's program on the old server; see `service/old_server.py`."""

    def __init__(self, wire: Wire, live_import: LiveImport) -> None:
        self.wire, self._live_import = wire, live_import

    async def call(
        self, result_type: type[T], method: str, wait_s: float = REQUEST_TIMEOUT_S, **arguments: object
    ) -> T:
        """Call a method of the program's `Session`, and return its result. Raises RunError, WireError."""
        request = records.to_json({"method": method, **arguments}).encode() + b"\n"
        output = await self.wire.run((*self._live_import.old_program, "serve"), request, wait_s)
        try:
            response = records.parse(dict[str, object], output.stdout)
            if "error" not in response:
                return records.load(result_type, response.get("result"))
            problem = response["error"]
        except records.MalformedError as error:
            problem = output.stderr.strip().rpartition("\n")[2] or error
        raise RunError(f"old server {self._live_import.address}: {problem}")

    async def read_record(self) -> Record | None:
        """Return the record; None if the program is not installed. Raises RunError, WireError."""
        launcher_path = self._live_import.old_program[-1]
        is_missing = (await self.wire.run(("test", "-e", launcher_path))).exit_code == 1
        return None if is_missing else await self.call(Record, "watch")

    async def install(self) -> None:
        """Install or update the program and its guard. Raises RunError, WireError."""
        live_import = self._live_import
        argv = ("python3", "-Xutf8", "-I", "-c", _UNPACK_SCRIPT, live_import.old_folder)
        if (output := await self.wire.run(argv, json.dumps(list_program_files()).encode())).exit_code:
            last_line = output.stderr.strip().rpartition("\n")[2]
            raise RunError(f"old server {live_import.address}: {last_line}")
        sources = tuple(live_import.folders.values())
        check = Command(tuple(live_import.check_copy)) if live_import.check_copy else None
        folders = live_import.mounted_folders or sources
        site = {"database": live_import.database, "folders": folders, "sources": sources, "check": check}
        await self.call(type(None), "install", user=live_import.ssh_user, site=site)

    async def make_change(self, change: SourceChange) -> None:
        """Make a change on the old server, and store there the commands that undo it. Raises RunError, WireError."""
        wait_s = REQUEST_TIMEOUT_S + sum(command.timeout_s for command in change.apply)
        arguments = {"description": change.description, "apply": change.apply, "undo": change.undo}
        await self.call(type(None), "change", wait_s, **arguments)

    async def remove(self) -> None:
        """Undo all changes. If the cutover was committed, the old site stays closed. Raises RunError, WireError."""
        if await self.read_record():
            await self.call(Record, "remove", LONG_TIMEOUT_S)
        else:
            # An installation or a removal may have been interrupted.
            await self.wire.run(("sh", "-c", 'rm -rf "$0"; rmdir "${0%/*}"', self._live_import.old_folder))


def list_program_files() -> dict[str, str]:
    """Return the text of each file of the old server's program, by its relative path."""
    sources = {f"{name.replace('.', '/')}.py": module_source(name) for name in with_imports(PROGRAM)}
    packages = {"/".join(path.split("/")[:depth]) for path in sources for depth in range(1, path.count("/") + 1)}
    return {f"{package}/__init__.py": "" for package in sorted(packages)} | sources | {"run": _LAUNCHER}


def parse_destination(destination: str, cluster_address: Address) -> Address:
    """Return the address of ``[USER@]HOST[:PORT]``. Raises UsageError.

    ``cluster_address`` is the address of one of the cluster's hosts, whose SSH settings are reused. If that host is
    in a lab (a local test cluster), only the lab's key is offered, so that a test can never take a real site offline.
    """
    if not (match := _DESTINATION.fullmatch(destination)):
        raise UsageError(f"--from {destination}: expected [USER@]HOST[:PORT], as in root@old.example.org")
    user, name, port = match.groups(default="")
    key_file = cluster_address.key_file if cluster_address.in_lab else None
    return Address(
        "old server",
        name,
        int(port or 22),
        user,
        key_file,
        cluster_address.known_keys_file,
        in_lab=cluster_address.in_lab,
    )


def address_of_import(live_import: LiveImport, cluster_address: Address) -> Address:
    """Return the address of an import's old server, and trust the host key that the import recorded."""
    address = parse_destination(
        f"{live_import.ssh_user}@{live_import.address}:{live_import.ssh_port}", cluster_address
    )
    KnownKeys(address.known_keys_file).store(address.address, live_import.host_key)
    # Prefer the name that the operator gave, because it may select a section of ~/.ssh/config. Check first that it
    # still resolves to the old server: it may be the site's domain, which points to the cluster after the cutover.
    named_address = replace(address, ssh_name=live_import.ssh_name)
    with suppress(WireError):
        if resolve(named_address).address == live_import.address:
            return named_address
    return address


def resolve(address: Address) -> Address:
    """Return an address with the IP address, port and user that ``~/.ssh/config`` and DNS give. Raises WireError."""
    try:
        route = find_route(address)
        ip_address = socket.gethostbyname(route.hostname)
    except (OSError, ValueError) as error:
        raise WireError(f"{address}: {error}") from error
    return replace(address, address=ip_address, port=route.port, user=route.user, ssh_name=address.destination)


@asynccontextmanager
async def connect_old_server(live_import: LiveImport, address: Address) -> AsyncIterator[OldServer]:
    """Yield a connection to an import's old server. Raises WireError."""
    wire = await connect(address)
    try:
        yield OldServer(wire, live_import)
    finally:
        await wire.close()
