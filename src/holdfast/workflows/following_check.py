"""The read-only check before a live import, in which the cluster continuously copies a website from its old server.

The check covers the old server, its database, and the cluster's network access and disk space. Each problem that it
finds is a `Trap`: a description and a remedy.
"""

import asyncio
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, replace
from importlib import import_module
from ipaddress import IPv4Address

from holdfast.components.app.spec import AppOptions
from holdfast.components.importer.build import make_follow_job
from holdfast.components.importer.names import ImporterNames
from holdfast.design.load import load
from holdfast.host.errors import HostError
from holdfast.model.live_import import Examination, LiveImport, Trap
from holdfast.model.spec import Layer
from holdfast.moving.database import find_database, require_free_space
from holdfast.moving.folders import find_upload_folders
from holdfast.moving.old_server import OldServer, WireShell, address_of_import, connect_old_server
from holdfast.moving.old_server_check import (
    ServerFacts,
    find_cut_off_hosts,
    find_refusals,
    find_warnings,
    survey_server,
)
from holdfast.moving.uploads import free_bytes
from holdfast.runner import authority
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Fleet, observe
from holdfast.views.text import format_list
from holdfast.wire.base import Address
from holdfast.workflows.clusters import (
    address_of,
    find_leader_hosts,
)

UNSAFE_SITE_REMEDY = (
    "give the old site one. Or accept that others on the network can read the visitors' passwords, "
    "with --site https+insecure://{address} or --site http://{address}"
)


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
