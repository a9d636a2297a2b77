"""The read-only check before a live import: the old server's system, folders, network and database."""

import asyncio
import json
from collections.abc import Iterable, Iterator
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, replace
from importlib import import_module
from ipaddress import IPv4Address

from holdfast.common.text import format_list
from holdfast.config.load import load
from holdfast.config.options.folders import is_system_path
from holdfast.config.spec import Layer
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.live_import import Examination, LiveImport, Trap
from holdfast.core.contract.templates import program_source
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet, observe
from holdfast.core.opening import address_of, find_leader_hosts
from holdfast.engines.app.spec import AppOptions
from holdfast.features.app_import.database import find_database, require_free_space
from holdfast.features.app_import.folders import find_upload_folders
from holdfast.features.app_import.uploads import free_bytes
from holdfast.features.live_import.engine.build import make_follow_job
from holdfast.features.live_import.engine.names import ImporterNames
from holdfast.features.live_import.old_server import OldServer, WireShell, address_of_import, connect_old_server
from holdfast.host import records
from holdfast.host.errors import HostError
from holdfast.ssh.connection import Address, Wire
from holdfast.state import authority

SURVEY_TIMEOUT_S = 900.0
# Warn if listing a folder takes longer than this, because the cutover lists the folders while requests are paused.
SLOW_LISTING_S = 2.0
UNSAFE_SITE_REMEDY = (
    "give the old site one. Or accept that others on the network can read the visitors' passwords, "
    "with --site https+insecure://{address} or --site http://{address}"
)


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
        program_source(__package__, "survey"),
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


def ssh_template(cluster: Cluster) -> Address:
    """Return the address of the cluster's first host, whose SSH settings are reused for the old server."""
    return address_of(cluster.file, cluster.design.spec, cluster.design.spec.hosts[0].name)


def open_old_server(cluster: Cluster, live_import: LiveImport) -> AbstractAsyncContextManager[OldServer]:
    """Connect to an import's old server for the duration of a block. Raises WireError, SpecError."""
    if not live_import.cluster_file:
        return connect_old_server(live_import, address_of_import(live_import, ssh_template(cluster)))
    old_file = cluster.file.resolve().parent / live_import.cluster_file
    return connect_old_server(live_import, address_of(old_file, load(old_file), live_import.ssh_name))


@dataclass(frozen=True, slots=True)
class Check:
    """The result of the read-only check.

    ``database`` is None if the application has no database. ``refusals`` prevent the import; ``warnings`` do not.
    """

    live_import: LiveImport
    server: ServerFacts
    database: Examination | None
    refusals: tuple[Trap, ...]
    warnings: tuple[Trap, ...]


async def check_old_server(cluster: Cluster, draft: Cluster, layer: Layer, is_database_known: bool) -> Check:
    """Check the old server, and whether the cluster can reach it. Raises RunError, WireError.

    ``draft`` is ``cluster`` with the planned import added. Unless ``is_database_known`` is set, the database name in
    that import is a placeholder, and the check looks for the real database.
    """
    live_import = draft.design.spec.live_imports[layer.name]
    async with cluster.require_fleet() as fleet, open_old_server(cluster, live_import) as old_server:
        if fleet.unreachable:
            raise RunError("\n".join((*fleet.unreachable.values(), "nothing was changed")))
        server = await survey_server(old_server.wire, live_import)
        refusals: list[Trap] = []
        warnings = list(find_warnings(server))
        examination = None
        if live_import.database:
            examination = await _examine_database(draft, layer, fleet, old_server, is_database_known)
            live_import = replace(
                live_import,
                database=examination.database,
                database_address=str(IPv4Address(examination.address)),
                database_port=examination.port,
                engine_facts=dict(examination.facts),
            )
            refusals += examination.refusals
            warnings += examination.warnings
        refusals += find_refusals(server, live_import)
        live_import = replace(live_import, folders={name: folder.path for name, folder in server.folders.items()})
        if not live_import.site_url.startswith("https:") or not live_import.verifies_site:
            problem = "anybody on the way to the old site can read or change the visitors' passwords and cookies"
            warnings.append(Trap(problem, "unless that network is private, use HTTPS with a public certificate"))
        elif not await _has_certificates(draft, fleet, live_import):
            problem = f"{live_import.site_url} does not answer with a public certificate for all `domains`"
            refusals.append(Trap(problem, UNSAFE_SITE_REMEDY.format(address=live_import.address)))
        refusals += await _check_cluster(draft, fleet, live_import, server)
    for folder in AppOptions.of(layer).kept_folders:
        if folder not in live_import.folders:
            warnings.append(
                Trap(f"the folder {folder} is not imported", f"if it should be, add --files {folder}=PATH")
            )
    return Check(live_import, server, examination, tuple(refusals), tuple(warnings))


async def _examine_database(
    draft: Cluster, layer: Layer, fleet: Fleet, old_server: OldServer, is_database_known: bool
) -> Examination:
    design, database = draft.design, find_database(draft.design, layer.name)
    import_support = database.terms.following
    assert import_support
    password = draft.vault.values_for(design, authority.now())[ImporterNames(layer).password_secret]
    job = make_follow_job(layer, design.spec.live_imports[layer.name], import_support, password)
    readings = await observe(design, fleet, frozenset(design.members_of(design.member_name_for(database.layer))))
    if not (leaders := find_leader_hosts(design, database.layer, readings)):
        raise RunError(f"{database.layer} has no leader; holdfast status says why")
    module, _, class_name = import_support.follower.partition(":")
    # The follower is the database engine's own class for replicating from another server.
    follower_class = getattr(import_module(module), class_name)
    follower = follower_class(
        job if is_database_known else replace(job, source_database=""),
        WireShell(old_server.wire),
        WireShell(fleet.wires[leaders[0]]),
    )
    try:
        examination: Examination = await asyncio.to_thread(follower.examine)
    except HostError as error:
        raise RunError(f"the old database cannot be examined: {error}\nnothing was changed") from error
    # `require_free_space` expects the size of a dump, which has no indexes. Estimate it as half the database's size.
    await require_free_space(fleet, database, examination.size_bytes // 2)
    return examination


async def _has_certificates(cluster: Cluster, fleet: Fleet, live_import: LiveImport) -> bool:
    """Return whether the old site has a publicly trusted certificate for each of the application's domains."""
    layer = cluster.design.spec.layers[live_import.application]
    client = ("openssl", "s_client", "-verify_return_error", "-connect", live_import.site_url.partition("//")[2])
    # A wildcard domain is tested with an arbitrary subdomain.
    names = [domain.replace("*", "any") for domain in AppOptions.of(layer).domains]
    for name in names:
        argv = (*client, "-servername", name, "-verify_hostname", name)
        if (await fleet.wires[layer.hosts[0]].run(argv, timeout_s=10)).exit_code:
            return False
    return bool(names)


async def _check_cluster(draft: Cluster, fleet: Fleet, live_import: LiveImport, server: ServerFacts) -> list[Trap]:
    """Return a trap for each port that the cluster cannot reach, and for each disk that is too small."""
    design, traps = draft.design, []
    importers = design.members_of(ImporterNames(design.spec.layers[live_import.application]).member)
    site_address, _, site_port = live_import.site_url.partition("//")[2].partition(":")
    for hosts, address, port, hint in (
        ([member.host for member in importers], live_import.address, live_import.ssh_port, ""),
        (design.spec.hosts_of("edge"), site_address, int(site_port), ", or give the site's URL with --site"),
    ):
        if cut_off_hosts := await find_cut_off_hosts(fleet, hosts, address, port):
            problem = f"port {port} of {address} cannot be reached from {format_list(cut_off_hosts)}"
            traps.append(Trap(problem, f"open it in the old server's firewall{hint}"))
    size_bytes = sum(folder.size_bytes for folder in server.folders.values())
    if live_import.folders:
        # The total size of all folders is compared with the free space at the first one, on each host.
        first_folder_name = next(iter(live_import.folders))
        for folder in find_upload_folders(design, live_import.application, first_folder_name):
            if size_bytes > await free_bytes(fleet.wires[folder.member.host], folder):
                problem = f"{folder.member.host} has no space for {size_bytes / 1e6:,.0f} MB of files"
                traps.append(Trap(problem, "free some space there, or get a larger disk"))
    return traps
