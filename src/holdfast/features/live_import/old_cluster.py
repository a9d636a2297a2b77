"""A live import from another Holdfast cluster, which is how a cluster moves to the next Debian release.

A live import continuously copies an application's data from an old server. Here, the old server is the host on which
the old cluster's database leader runs.
"""

import asyncio
import os
import secrets
from collections.abc import Iterator
from pathlib import Path

from holdfast.cli.terminal import say
from holdfast.common.errors import UsageError
from holdfast.common.text import clean
from holdfast.config.options.folders import shared_folder_paths
from holdfast.config.spec import Layer
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.live_import import LiveImport
from holdfast.core.contract.kinds import PublicCertificateTerms
from holdfast.core.errors import RunError
from holdfast.core.opening import address_of, find_leader_hosts, is_lab, open_cluster
from holdfast.engines.app.environment import generated_secret_name
from holdfast.engines.app.spec import AppOptions
from holdfast.features.app_import.database import find_database, has_database
from holdfast.features.app_import.folders import find_upload_folders
from holdfast.features.live_import.old_server import resolve
from holdfast.ssh.known_keys import KnownKeys
from holdfast.state import authority


def make_cluster_import(cluster: Cluster, layer: Layer, old_file: Path) -> LiveImport:
    """Return a new import into ``layer`` from the same application in ``old_file``. Raises UsageError, RunError."""
    old_cluster = open_cluster(old_file)
    design, spec = old_cluster.design, old_cluster.design.spec
    if obstacle := next(_find_obstacles(cluster, old_cluster, layer), ""):
        raise UsageError(f"--from {old_file}: {obstacle}")
    database = find_database(design, layer.name)
    readings = asyncio.run(old_cluster.observe(design.members_of(design.member_name_for(database.layer))))
    host = next(iter(find_leader_hosts(design, database.layer, readings)), "")
    # Each shared folder is a network mount, and this host may store a copy of the folder on its own disk.
    local_copies = {
        name: folder.local_copy
        for name in AppOptions.of(layer).files
        for folder in find_upload_folders(design, layer.name, name)
        if folder.member.host == host and folder.local_copy
    }
    if not host or len(local_copies) < len(AppOptions.of(layer).files):
        hint = "in the old cluster, check holdfast status and move the leader with holdfast switchover"
        raise RunError(
            f"{old_file}: the leader of {database.layer} must be on a host with the shared folders; {hint}"
        )
    address, edge = address_of(old_file, spec, host), spec.host(spec.hosts_of("edge")[0])
    _, database_port = database.servers[spec.host(host).address]
    return LiveImport(
        application=layer.name,
        token=secrets.token_hex(4),
        address=spec.host(host).external_address,
        site_url=f"https://{spec.edge.vip or edge.external_address}:443",
        ssh_name=host,
        ssh_port=spec.ssh.port,
        ssh_user=resolve(address).user,
        host_key=KnownKeys(address.known_keys_file).get(address.address),
        database=database.name,
        database_port=database_port,
        # Listing the files through the network mount would take minutes, so they are read from the local copy.
        folders={name: copy.path for name, copy in local_copies.items()},
        cluster_file=os.path.relpath(old_file.resolve(), cluster.file.resolve().parent),
        mounted_folders=tuple(shared_folder_paths(spec, spec.layers[layer.name])[name] for name in local_copies),
        check_copy=next((copy.freshness_check for copy in local_copies.values()), ()),
    )


def _find_obstacles(cluster: Cluster, old_cluster: Cluster, layer: Layer) -> Iterator[str]:
    """Yield the reasons why the application cannot be imported from ``old_cluster``.

    The caller must stop at the first reason, because each check assumes that the earlier ones have passed.
    """
    spec, name = old_cluster.design.spec, layer.name
    if old_cluster.vault.is_new or old_cluster.vault.id == cluster.vault.id:
        yield "this file must belong to another running cluster; never copy its .holdfast folder to the new cluster"
    if is_lab(old_cluster.file) != is_lab(cluster.file):
        yield "a live import between a lab and real servers is not possible"
    if spec.sites or not spec.of_kind("edge") or name not in (other.name for other in spec.of_kind("app")):
        yield f"the old cluster must have a single site, an edge, and an application called {name}"
    options = AppOptions.of(spec.layers[name])
    if not set(options.kept_folders) == set(options.shared_files(spec)) == set(AppOptions.of(layer).files):
        yield f"both clusters must have the same `files` for {name}, all of them shared, and no `volumes`"
    designs = (cluster.design, old_cluster.design)
    # Each database engine's support for live imports, or None if there is no such support or no database.
    import_supports = {
        find_database(design, name).terms.following if has_database(design, name) else None for design in designs
    }
    if not all(support and support.follows_clusters for support in import_supports):
        yield f"the database of {name} cannot replicate from a cluster: use holdfast app export, and import the dump"


def copy_secrets(cluster: Cluster, live_import: LiveImport) -> None:
    """Copy an application's secrets from the old cluster's vault to this cluster's, without saving the vault.

    The application needs the old secrets because its data may be encrypted with them.
    """
    old_cluster = _open_old_cluster(cluster, live_import)
    spec, name = old_cluster.design.spec, live_import.application
    values = old_cluster.vault.values_for(old_cluster.design, authority.now())
    for variable in AppOptions.of(spec.layers[name]).secrets:
        if (secret := generated_secret_name(spec.layers[name], variable)) in values:
            cluster.vault.set_operator_secret(secret, values[secret])
    for variable, value in old_cluster.vault.operator_secrets_of(name, spec.secret_variables.get(name, ())).items():
        cluster.vault.set_variable(name, variable, value)


async def copy_certificate(cluster: Cluster, live_import: LiveImport) -> None:
    """Give the edge hosts the old cluster's public certificate. They cannot order their own until DNS points to them.

    The import goes on if the copying fails, but the operator is warned. Raises RunError, WireError.
    """
    old_cluster = _open_old_cluster(cluster, live_import)
    sources, targets = _find_certificate_terms(old_cluster), _find_certificate_terms(cluster)
    if not (sources and targets):
        return
    warning = "visitors will get certificate errors until this cluster has ordered its own certificate"
    async with old_cluster.require_fleet() as fleet:
        outputs = [await wire.run(sources[host].export_argv) for host, wire in fleet.wires.items() if host in sources]
    bundle = next((output.stdout for output in outputs if output.stdout and not output.exit_code), "")
    if not bundle:
        say(f"could not export the old cluster's public certificate: {warning}")
        return
    async with cluster.require_fleet() as fleet:
        # A host that is down fetches the certificate from the others when it returns.
        for host in sorted(targets.keys() & fleet.wires.keys()):
            output = await fleet.wires[host].run(targets[host].adopt_argv, bundle.encode())
            if output.exit_code:
                reason = clean(output.stderr.strip().rpartition("\n")[2])
                say(f"{host} could not install the old cluster's certificate ({reason}): {warning}")


def _find_certificate_terms(cluster: Cluster) -> dict[str, PublicCertificateTerms]:
    """Map each edge host to its commands for exporting and adopting the public certificate; {} without ``acme``."""
    return {
        binding.server.host: binding.offer.terms
        for binding in cluster.design.bindings
        if isinstance(binding.offer.terms, PublicCertificateTerms)
    }


def _open_old_cluster(cluster: Cluster, live_import: LiveImport) -> Cluster:
    return open_cluster(cluster.file.resolve().parent / live_import.cluster_file)
