"""Check whether an old server's system, folders and network allow a live import. Nothing is changed.

A *live import* copies a running site into the cluster. It ends with the *cutover*, which pauses requests and closes
the old site to writes. Each problem found is a `Trap`: a description and a remedy. The database is checked elsewhere.
"""

import asyncio
import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from holdfast.host import records
from holdfast.model.folders import is_system_path
from holdfast.model.live_import import LiveImport, Trap
from holdfast.model.templates import program_source
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Fleet
from holdfast.wire.base import Wire

SURVEY_TIMEOUT_S = 900.0
# Warn if listing a folder takes longer than this, because the cutover lists the folders while requests are paused.
SLOW_LISTING_S = 2.0


@dataclass(frozen=True, slots=True)
class FolderFacts:
    """A folder on the old server.

    - ``path``: its path with symlinks resolved; "" if it is not a folder.
    - ``special_count``: the number of links and special files.
    - ``is_written_by_root``: whether root owns the newest file.
    - ``listing_s``: how long it takes to list the folder.
    """

    path: str = ""
    file_count: int = 0
    size_bytes: int = 0
    special_count: int = 0
    is_written_by_root: bool = False
    file_system: str = ""
    listing_s: float = 0.0


@dataclass(frozen=True, slots=True)
class ServerFacts:
    """The facts that `service/survey.py` reports about an old server.

    - ``closed_sites``: the database and folders that each earlier cutover has closed, by that cutover's state folder.
    - ``sshd``: the effective settings of the SSH server.
    - ``folders``: the folders to import, by their names in the new application.
    """

    python_version: tuple[int, int]
    has_systemd: bool
    is_cluster_host: bool
    closed_sites: dict[str, tuple[str, ...]]
    sshd: dict[str, str]
    folders: dict[str, FolderFacts]


async def survey_server(wire: Wire, live_import: LiveImport) -> ServerFacts:
    """Return the facts about an old server. Raises RunError."""
    argv = (
        "python3",
        "-Xutf8",
        "-I",
        "-c",
        program_source("holdfast.moving", "survey"),
        json.dumps(live_import.folders),
    )
    output = await wire.run(argv, timeout_s=SURVEY_TIMEOUT_S)
    try:
        facts = records.parse(ServerFacts, output.stdout)
    except records.MalformedError:
        reason = output.stderr.strip().rpartition("\n")[2]
        hint = "it needs python3, and root or sudo without a password; on shared hosting, import a dump instead"
        raise RunError(f"old server {live_import.address} cannot be examined: {reason}\n{hint}") from None
    # Each name selects one of the application's folders, whose files the import will replace.
    if facts.folders.keys() != live_import.folders.keys():
        raise RunError(f"old server {live_import.address} reports other folders than were asked for: do not trust it")
    return facts


def find_refusals(facts: ServerFacts, live_import: LiveImport) -> Iterator[Trap]:
    """Yield the properties of an old server that prevent a live import."""
    if facts.python_version < (3, 8) or not facts.has_systemd:
        yield Trap("the old server lacks Python 3.8 or systemd", "import a dump instead")
    if facts.is_cluster_host and not live_import.cluster_file:
        yield Trap("the old server is one host of a Holdfast cluster", "pass that cluster's file to --from")
    forbids_tunnels = facts.sshd.get("allowtcpforwarding") in ("no", "remote")
    if live_import.database and (forbids_tunnels or facts.sshd.get("disableforwarding") == "yes"):
        yield Trap("its sshd forbids port forwarding", "set `AllowTcpForwarding local` there, and reload sshd")
    if ".ssh/authorized_keys" not in facts.sshd.get("authorizedkeysfile", ".ssh/authorized_keys"):
        yield Trap("its sshd ignores ~/.ssh/authorized_keys", "add that file to `AuthorizedKeysFile` there")
    imported_names = {live_import.database, *(folder.path for folder in facts.folders.values())} - {""}
    for record_folder, closed_names in facts.closed_sites.items():
        if imported_names.intersection(closed_names):
            problem = "an earlier cutover has closed this site, so its data is older than that of its new cluster"
            yield Trap(
                problem, f"to reopen the old site, run this on the old server: python3 {record_folder}/run reopen"
            )
    for name, folder in facts.folders.items():
        other_paths = (other.path for other_name, other in facts.folders.items() if other_name != name)
        if not folder.path:
            yield Trap(f"{live_import.folders[name]} is not a folder on the old server", "correct --files")
        elif is_system_path(folder.path):
            yield Trap(f"the cutover would lock the system folder {folder.path}", "name only the uploads folder")
        elif folder.file_system.startswith(("nfs", "smb", "cifs")):
            yield Trap(f"other machines could go on writing to {folder.path}", "move it to a local disk first")
        elif folder.is_written_by_root and not live_import.database:
            yield Trap(f"the cutover cannot stop root writing to {folder.path}", "run the site as another user")
        elif any(other and f"{folder.path}/".startswith(f"{other}/") for other in other_paths):
            yield Trap(f"{folder.path} is part of another imported folder", "name separate folders in --files")


def find_warnings(facts: ServerFacts) -> Iterator[Trap]:
    """Yield the properties of an old server's folders that the operator should know."""
    for folder in facts.folders.values():
        if folder.special_count:
            problem = f"{folder.path} has {folder.special_count:,} links or special files, which are left out"
            yield Trap(problem, "replace those that the site needs with copies")
        if folder.is_written_by_root:
            problem = f"root wrote the newest file in {folder.path}, and the cutover cannot stop root from writing"
            yield Trap(problem, "before the cutover, stop root's jobs, and send all visitors through the cluster")
        if folder.listing_s > SLOW_LISTING_S:
            problem = f"listing {folder.path} took {folder.listing_s:.0f} s, which may lengthen the cutover's pause"
            yield Trap(problem, "move caches out of that folder, or give the cutover a longer --deadline")


async def find_cut_off_hosts(fleet: Fleet, hosts: Iterable[str], address: str, port: int) -> list[str]:
    """Return those of the cluster's ``hosts`` that cannot connect to a port. Raises WireError."""
    # Opening this path makes bash connect to the port.
    argv = ("bash", "-c", ': <> "/dev/tcp/$0/$1"', address, str(port))
    names = sorted(hosts)
    outputs = await asyncio.gather(*(fleet.wires[host].run(argv, timeout_s=10) for host in names))
    return [host for host, output in zip(names, outputs, strict=True) if output.exit_code]
