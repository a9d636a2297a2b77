"""Begin a live import, in which the cluster *follows* a website's old server: it continuously copies the site's data.

The old server is checked first, and is then prepared for the replication with the operator's consent.
"""

import asyncio
import json
import re
import secrets
import socket
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from holdfast.cli.terminal import confirm, on_interrupt, say, show_plain
from holdfast.common.errors import UsageError
from holdfast.config.spec import Layer, Spec
from holdfast.core.apply.steps import apply_plan, require_all_hosts
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.live_import import LIVE_IMPORT_PREFIX, Examination, LiveImport
from holdfast.core.design.design import make_design
from holdfast.core.errors import RunError
from holdfast.core.opening import cluster_of, connect, open_cluster, resolve_application
from holdfast.engines.app.spec import AppOptions
from holdfast.features.app_import.database import find_database, has_database
from holdfast.features.app_import.existing_data import (
    COMMAND,
    ExistingData,
    back_up_database,
    back_up_files,
    find_existing_data,
    require_replace_option,
    wait_for_transfers,
)
from holdfast.features.app_import.folders import find_upload_folders
from holdfast.features.live_import import cutover_state
from holdfast.features.live_import.check import check_old_server, open_old_server, ssh_template
from holdfast.features.live_import.cutover_state import Record
from holdfast.features.live_import.engine.names import ImporterNames
from holdfast.features.live_import.keys import authorize_hosts
from holdfast.features.live_import.old_cluster import copy_certificate, copy_secrets, make_cluster_import
from holdfast.features.live_import.old_server import parse_destination, resolve
from holdfast.features.live_import.output import check_lines, next_step_lines, trap_lines
from holdfast.ssh.known_keys import KnownKeys
from holdfast.state import authority, copies

RESUME_HINT = "the old site is still online. Run the same command to continue, or holdfast app import --abort"
_SITE_URL = re.compile(r"(https?|https\+insecure)://([\w.-]+)(?::(\d{1,5}))?/?", re.ASCII)


@dataclass(frozen=True, slots=True)
class OldSiteOptions:
    """The options of ``app import --from``.

    - ``destination``: the old server as an SSH destination, or the cluster file of an old cluster.
    - ``files``: the old server's folders to copy, each as ``PATH`` or ``FOLDER=PATH``.
    - ``into``: the application's folder for a ``PATH`` that is given without ``FOLDER``.
    - ``site``: the URL of the old site.
    """

    destination: str
    database: str = ""
    files: Sequence[str] = ()
    into: str = ""
    site: str = ""


def start_following(
    file: Path, app: str, options: OldSiteOptions, *, replace_data: bool, plan: bool, yes: bool
) -> None:
    """Begin a live import, or resume its setup after an interruption. With ``plan``, only check the old server.

    Raises UsageError, RunError, WireError.
    """
    cluster = open_cluster(file)
    spec = cluster.design.spec
    layer = spec.layers[resolve_application(file, spec, app)]
    _require_suitable_cluster(cluster, layer)
    live_import = _find_or_make_import(cluster, layer, options)
    is_new = layer.name not in spec.live_imports
    record = None if is_new else asyncio.run(_read_record(cluster, live_import))
    if record and (record.is_aborting or record.state == cutover_state.COMMITTED):
        option = "--abort" if record.is_aborting else "--cutover"
        raise UsageError(f"this import has ended, but its cleanup is unfinished: run holdfast app import {option}")
    if not record or record.state == cutover_state.PREPARING:
        # The draft is the cluster with the import added. It gets a separate Vault object, because the backups below
        # save the vault of `cluster`, which must not record the import yet.
        draft = with_live_import(cluster_of(file, cluster.design), layer, live_import)
        is_database_known = bool(options.database or live_import.cluster_file) or not is_new
        check = asyncio.run(check_old_server(cluster, draft, layer, is_database_known))
        show_plain("\n".join(check_lines(check.live_import, check.server, check.database, check.warnings)))
        if check.refusals:
            raise RunError("\n".join((*trap_lines(check.refusals), "nothing was changed")))
        if plan:
            say("the check has passed; nothing was changed")
            return
        existing_data = asyncio.run(_find_data(cluster, live_import))
        require_replace_option(existing_data, replace_data or not is_new)
        confirm(f"Make these changes to {live_import.address}, and start replicating it to {layer.name}?", yes)
        if is_new and spec.of_kind("backup"):
            if existing_data.tables:
                back_up_database(cluster, find_database(cluster.design, layer.name).layer)
            if existing_data.folders:
                back_up_files(cluster, layer.name)
        # A resumed import keeps the results of its first check, because the old server has been changed since then.
        if is_new:
            live_import = check.live_import
        cluster = with_live_import(draft, layer, live_import)
        if live_import.cluster_file:
            copy_secrets(cluster, live_import)
        with on_interrupt(RESUME_HINT):
            asyncio.run(_prepare_old_server(cluster, layer, check.database))
    elif not plan:
        # This renews the hosts' keys.
        asyncio.run(_prepare_old_server(cluster, layer, None))
    if not plan:
        cluster = open_cluster(file)
        apply_plan(cluster, asyncio.run(cluster.plan()), yes=True, diffs=False, command=COMMAND)
        with on_interrupt(RESUME_HINT):
            if live_import.cluster_file:
                asyncio.run(copy_certificate(cluster, live_import))
            asyncio.run(_start_copy(cluster, live_import))
    show_plain("\n".join(next_step_lines(live_import, spec)))


def with_live_import(cluster: Cluster, layer: Layer, live_import: LiveImport | None) -> Cluster:
    """Return the cluster with the given live import, or without one. The vault is changed, but not saved."""
    vault, spec, names = cluster.vault, cluster.design.spec, ImporterNames(layer)
    vault.set_operator_secret(LIVE_IMPORT_PREFIX + layer.name, json.dumps(asdict(live_import)) if live_import else "")
    if live_import:
        vault.forget_imports(layer.name)
    else:
        for name in (names.password_secret, *(names.key_secret(host.name) for host in spec.hosts)):
            vault.set_operator_secret(name, "")
    imports_by_layer = {**spec.live_imports, layer.name: live_import}
    live_imports = {name: entry for name, entry in imports_by_layer.items() if entry is not None}
    design = make_design(replace(spec, live_imports=live_imports, imported_layers=vault.imported_layers))
    return replace(cluster_of(cluster.file, design), vault=vault, excluded_hosts=cluster.excluded_hosts)


def _require_suitable_cluster(cluster: Cluster, layer: Layer) -> None:
    spec = cluster.design.spec
    if spec.sites:
        raise UsageError("a live import does not work with two sites: add the second site after the cutover")
    if not AppOptions.of(layer).closed_until_import:
        raise UsageError(f"add `closed_until_import: true` to layer {layer.name}, to block writes until the cutover")
    if cluster.vault.is_new:
        raise RunError("this folder has no cluster state: run holdfast apply, or holdfast join")
    if has_database(cluster.design, layer.name) and not find_database(cluster.design, layer.name).terms.following:
        raise UsageError(f"the database of {layer.name} does not support a live import: import a dump instead")
    if layer.name not in spec.live_imports:
        # The apply that installs the importer is not confirmed separately, so it must not interrupt anything else.
        plan = asyncio.run(cluster.plan())
        require_all_hosts(plan, "nothing was changed")
        if plan.moves or any(change.is_intrusive for change in plan.changes):
            raise RunError("the cluster differs from its file: run holdfast apply first")


def _find_or_make_import(cluster: Cluster, layer: Layer, options: OldSiteOptions) -> LiveImport:
    """Return the import in progress, or else a new one, whose remaining fields `check_old_server` fills in."""
    old_file = Path(options.destination) if options.destination.endswith((".yaml", ".yml")) else None
    if running := cluster.design.spec.live_imports.get(layer.name):
        if old_file:
            is_same = old_file.resolve() == (cluster.file.resolve().parent / running.cluster_file).resolve()
        else:
            name = parse_destination(options.destination, ssh_template(cluster)).address
            is_same = name in (running.ssh_name, running.address)
        if not is_same:
            raise UsageError(f"{layer.name} already follows {running.address}: run holdfast app import --abort")
        return running
    if not old_file:
        return with_site(asyncio.run(_make_import(cluster, layer, options)), options.site, cluster.design.spec)
    if options.database or options.files or options.into:
        raise UsageError(f"{old_file} names the database and the folders: leave out --database, --files and --into")
    return with_site(make_cluster_import(cluster, layer, old_file), options.site, cluster.design.spec)


async def _make_import(cluster: Cluster, layer: Layer, options: OldSiteOptions) -> LiveImport:
    spec = cluster.design.spec
    address = parse_destination(options.destination, ssh_template(cluster))
    if options.database and not has_database(cluster.design, layer.name):
        raise UsageError(f"--database: layer {layer.name} uses no database")
    folders = _map_folders(cluster, layer, options)
    address = resolve(address)
    if not (folders or has_database(cluster.design, layer.name)):
        raise UsageError(f"nothing to import: {layer.name} has no database, so give --files")
    if _is_cluster_address(spec, address.address):
        raise UsageError(f"--from {options.destination} leads to this cluster: give the old server's IP address")
    # Connect once, so that the server's SSH host key is stored.
    wire = await connect(address)
    await wire.close()
    return LiveImport(
        application=layer.name,
        token=secrets.token_hex(4),
        address=address.address,
        site_url=f"https://{address.address}:443",
        ssh_name=address.destination,
        ssh_port=address.port,
        ssh_user=address.user,
        host_key=KnownKeys(address.known_keys_file).get(address.address),
        # The layer's name is a placeholder until the check finds the real database. The name must not be empty, or
        # the design would have no password for the old database.
        database=(options.database or layer.name) if has_database(cluster.design, layer.name) else "",
        folders=folders,
    )


def _is_cluster_address(spec: Spec, address: str) -> bool:
    return address == spec.edge.vip or any(address in (host.address, host.public) for host in spec.hosts)


def _map_folders(cluster: Cluster, layer: Layer, options: OldSiteOptions) -> dict[str, str]:
    """Map each of the application's folders to its path on the old server. Raises UsageError."""
    folders = {}
    for text in options.files:
        name, _, path = text.rpartition("=")
        folder = find_upload_folders(cluster.design, layer.name, name or options.into)[0].folder
        if not path.startswith("/") or folder in folders:
            raise UsageError(f"--files {text}: give each folder once, as FOLDER=/its/path/on/the/old/server")
        if folder not in AppOptions.of(layer).files or folder == ".":
            raise UsageError(
                f"a live import cannot copy folder {folder}: import it beforehand, with --files but without --from"
            )
        folders[folder] = path
    return folders


def with_site(live_import: LiveImport, url: str, spec: Spec) -> LiveImport:
    """Return the import with the old site at ``url``, if that is given. Raises UsageError.

    The host name is replaced by its IP address, because DNS will later point the name to the cluster.
    """
    if not url:
        return live_import
    if not (match := _SITE_URL.fullmatch(url)):
        raise UsageError(f"--site {url}: expected https://, https+insecure:// or http://, and HOST[:PORT]")
    scheme, name, port = match.groups()
    try:
        address = socket.gethostbyname(name)
    except OSError as error:
        raise UsageError(f"--site {url}: {error}") from error
    if _is_cluster_address(spec, address):
        raise UsageError(f"--site {url} leads to this cluster: give the old site's IP address")
    site_url = f"http://{address}:{port or 80}" if scheme == "http" else f"https://{address}:{port or 443}"
    return replace(live_import, site_url=site_url, verifies_site=scheme == "https")


async def _read_record(cluster: Cluster, live_import: LiveImport) -> Record | None:
    """Return the import's state as the old server has recorded it, or None if the server has no record yet."""
    async with open_old_server(cluster, live_import) as old_server:
        return await old_server.read_record()


async def _find_data(cluster: Cluster, live_import: LiveImport) -> ExistingData:
    design, layer = cluster.design, live_import.application
    database = find_database(design, layer) if live_import.database else None
    folders = [find_upload_folders(design, layer, folder) for folder in live_import.folders]
    async with cluster.hold_lock(COMMAND) as fleet:
        return await find_existing_data(cluster, fleet, database, folders)


async def _prepare_old_server(cluster: Cluster, layer: Layer, examination: Examination | None) -> None:
    live_import = cluster.design.spec.live_imports[layer.name]
    secret_values = cluster.vault.values_for(cluster.design, authority.now())
    async with (
        cluster.hold_lock(COMMAND) as fleet,
        open_old_server(cluster, live_import) as old_server,
    ):
        await copies.check_up_to_date(fleet, cluster.vault.path.parent)
        # Record the import first, so that --abort can undo all of the changes below.
        await cluster.save_state(cluster.make_context(fleet), COMMAND)
        await old_server.install()
        await authorize_hosts(cluster.design, live_import, secret_values, fleet, old_server)
        database_changes = examination.changes if examination else ()
        for change in database_changes:
            say(f"{live_import.address}: {change.description}")
            await old_server.make_change(change)


async def _start_copy(cluster: Cluster, live_import: LiveImport) -> None:
    """Start copying the data. Call this only after the apply has stopped the application's workers."""
    if has_database(cluster.design, live_import.application):
        await wait_for_transfers(cluster, find_database(cluster.design, live_import.application))
    async with open_old_server(cluster, live_import) as old_server:
        await old_server.call(Record, "start")
