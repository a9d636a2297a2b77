"""Move an existing WordPress site into a cluster. Finished steps are skipped, so an interrupted move can resume."""

import asyncio
import re
import sys
import tempfile
from dataclasses import replace
from getpass import getpass
from pathlib import Path
from typing import Any

from holdfast.cli.findings import findings_lines
from holdfast.cli.terminal import say, show
from holdfast.common.errors import KnownError, UsageError
from holdfast.common.text import clean, counted, format_list
from holdfast.config.errors import SpecError
from holdfast.config.load import cluster_text
from holdfast.config.sources.named_paths import refuse_stray_link
from holdfast.core.apply.steps import apply_plan
from holdfast.core.contract.hooks.dumps import Dumps
from holdfast.core.contract.hooks.live_import import Command
from holdfast.core.design.design import Design, make_design
from holdfast.core.host_changes.transition import read_layout
from holdfast.core.opening import address_of, closing_wire, connect, open_cluster, open_design
from holdfast.features.app_import.database import find_database
from holdfast.features.app_import.source import InputFile
from holdfast.features.app_import.steps import DumpImport, is_closed, prepare_files, read_dump, run_import
from holdfast.features.app_import.uploads import examine_uploads
from holdfast.features.app_move import wordpress
from holdfast.features.app_move.wordpress import LAYER, SOURCE, DumpRewriter, MoveOptions, OldSite, Origin
from holdfast.features.check.steps import collect_findings, summarize_file
from holdfast.features.init.planning.first_file import (
    LAB_VIP,
    MIN_SERVERS,
    Servers,
    add_stamp,
    is_unedited,
    lab_servers,
    spec_of,
)
from holdfast.features.init.steps import cluster_name
from holdfast.features.live_import.old_server import WireShell, parse_destination
from holdfast.features.live_import.steps import OldSiteOptions, start_following
from holdfast.host import files
from holdfast.host.errors import HostError
from holdfast.host.files import write
from holdfast.ssh.connection import Address
from holdfast.state.vault import FOLDER, LAB_KEY_FILE, Vault

PASSWORD_FILE = "mail.password"  # noqa: S105 (a file name, not a password)
RERUN_HINT = "holdfast app move again"
# The prefix of the cluster file's last line. The checksum after it shows whether the file was edited.
_STAMP = "\n# `holdfast app move` may rewrite this file until you edit it: "
_URL = re.compile(r"(?:https://)?([a-z0-9][a-z0-9.-]*)/?")


def move_site(file: Path, folder: Path, dump: Path, options: MoveOptions, replace_data: bool, yes: bool) -> None:
    """Move the WordPress site in ``folder``, whose database is in ``dump``, into the cluster of ``file``.

    If the site is already open to visitors, its data is imported again only with ``replace_data``.
    """
    site = _read_old_site(folder, file)
    # Reading the dump needs a design. A draft is used, because no file is written until the dump has been checked.
    draft_design = make_design(spec_of(wordpress.render_cluster_file(cluster_name(file), site, MoveOptions())))
    dump_import = read_dump(dump, find_database(draft_design, LAYER))
    origin = wordpress.find_origin(site, InputFile(dump), dump_import.database.dumps)
    design = _write_files(file, site, origin, options, replace_data)
    hostname = _site_hostname(design)
    if _needs_lab(file, design):
        say(
            f"Next: sudo holdfast lab up, then {RERUN_HINT}. "
            "Or give your servers' addresses: holdfast app move FOLDER DUMP ADDRESS..."
        )
        return
    cluster = open_cluster(file)
    apply_plan(cluster, asyncio.run(cluster.plan()), yes, diffs=False, command="move")
    if is_closed(design, LAYER) or replace_data:
        _import_data(file, site, dump_import, DumpRewriter(site, origin, hostname), yes)
        say(f"the site is open at https://{hostname}/")
    else:
        say("the site is already open, so nothing was imported; add --replace to import the dump and the uploads")
    if wordpress.REHEARSAL in cluster_text(file):
        say(f"this is a rehearsal, so WordPress's cron is disabled: see `schedule` in {file}")


def follow_site(file: Path, folder: Path, source: str, site_url: str, options: MoveOptions, yes: bool) -> None:
    """Set up the cluster of ``file`` for a WordPress site that stays online, and begin a live import.

    ``source`` is ``[USER@]HOST[:PORT]:/PATH``, and ``folder`` is a local copy of that path. The copy may omit the
    uploaded files.
    """
    destination, _, relative_path = source.partition(":/")
    if not relative_path:
        raise UsageError(f"--from {source}: name the site's folder too, as in root@old.example.org:/var/www/html")
    site, old_path = _read_old_site(folder, file), f"/{relative_path.rstrip('/')}"
    draft_options = options.with_defaults(_read_previous_options(file)) if file.exists() else options
    if not draft_options.servers:
        raise UsageError("--from needs your servers' addresses: a lab must not take over from a real site")
    draft = make_design(spec_of(wordpress.render_cluster_file(cluster_name(file), site, draft_options)))
    address = parse_destination(destination, address_of(file, draft.spec, draft.spec.hosts[0].name))
    origin = _fetch_origin(address, site, old_path, find_database(draft, LAYER).dumps)
    if draft_options.host not in ("", origin.hosts[0]):
        raise UsageError(
            f"with --from, the site keeps its address, {origin.hosts[0]}; to change it, move the site from a dump"
        )
    design = _write_files(file, site, origin, options, replace_data=False)
    cluster = open_cluster(file)
    apply_plan(cluster, asyncio.run(cluster.plan()), yes, diffs=False, command="move")
    if not is_closed(design, LAYER):
        say("the site is already open, so nothing was imported")
        return
    # Cache folders are not imported, because the site rebuilds their contents.
    folders = (name for name in _app_options(design)["files"] if not name.endswith("cache"))
    paths = [f"{name}={old_path}/{name}" for name in folders]
    old_site = OldSiteOptions(destination, site.constants["DB_NAME"], paths, site=site_url)
    start_following(file, LAYER, old_site, replace_data=True, plan=False, yes=yes)


def _fetch_origin(address: Address, site: OldSite, old_path: str, dumps: Dumps) -> Origin:
    """Find a running site's addresses and folders in WordPress's `options` table. Raises KnownError, WireError."""
    table = f"{site.table_prefix}options"

    async def fetch_table() -> str:
        async with closing_wire(await connect(address)) as wire:
            command = Command((*dumps.table_export_command, site.constants["DB_NAME"], table))
            return await asyncio.to_thread(WireShell(wire).run, command)

    try:
        text = asyncio.run(fetch_table())
    except HostError as error:
        hint = "root needs access to the database there, for example through /root/.my.cnf"
        raise KnownError(f"the table {table} cannot be read on the old server ({error}): {hint}") from error
    if f"{old_path}/" in text:
        say(
            f"some settings in the table {table} contain the old path {old_path}. "
            "A live import does not rewrite them, so correct them after the cutover"
        )
    with tempfile.TemporaryDirectory() as temp_dir:
        dump = Path(temp_dir, f"{table}.sql")
        write(dump, text)
        origin = wordpress.find_origin(site, InputFile(dump), dumps)
    return replace(origin, folders=tuple(sorted({*origin.folders, old_path})))


def _write_files(file: Path, site: OldSite, origin: Origin, options: MoveOptions, replace_data: bool) -> Design:
    """Copy the site's code, write the cluster file, show the findings about both, and return the design."""
    _copy_site_code(site, origin, file.parent / SOURCE)
    _write_cluster_file(file, site, origin, options, replace_data)
    design = open_design(file)
    _warn_of_old_address(site, origin, _site_hostname(design), file.parent / SOURCE)
    show(findings_lines(collect_findings(file, design)))
    summarize_file(file, design)
    return design


def host_of_url(url: str) -> str:
    """Return the host name of a site's address. Raises UsageError if the address has a port or a path."""
    if match := _URL.fullmatch(url.lower()):
        return match[1]
    raise UsageError(f"the site's address must be a URL with no port or path, like https://example.org, not {url!r}")


def _site_hostname(design: Design) -> str:
    return host_of_url(_app_options(design).get("environment", {}).get("SITE_URL", ""))


def _app_options(design: Design) -> dict[str, Any]:
    if LAYER not in design.spec.layers:
        raise KnownError(f"the cluster file has no layer {LAYER} any more: {wordpress.MANUAL_ADVICE}")
    return design.spec.layers[LAYER].options.model_dump()


def _read_old_site(folder: Path, file: Path) -> OldSite:
    """Read the old site's folder. Raises KnownError if the move would write into it, or overwrite other files."""
    code_dir = file.parent / SOURCE
    for name in (SOURCE, f"{SOURCE}/{wordpress.CONFIG}"):
        refuse_stray_link(file.parent, name)
    if file.resolve().is_relative_to(folder.resolve()) or folder.resolve().is_relative_to(code_dir.resolve()):
        raise UsageError(
            f"writing {file} and {code_dir}/ would modify the old site's folder {folder}: run this in another folder"
        )
    if file.exists() and not cluster_text(file).startswith(wordpress.HEADING):
        raise KnownError(f"{file} already exists: run this in an empty folder, or see docs/how-to/move-in.md")
    if code_dir.exists() and not wordpress.is_copy(code_dir):
        raise KnownError(f"{code_dir}/ exists, and no earlier move created it: run this in an empty folder")
    return wordpress.read_old_site(folder)


def _write_cluster_file(file: Path, site: OldSite, origin: Origin, options: MoveOptions, replace_data: bool) -> None:
    """Write the cluster file, unless it was edited. Raises UsageError if the cluster runs on other servers."""
    old_text = cluster_text(file) if file.exists() else ""
    if old_text and not is_unedited(old_text, _STAMP):
        if options != MoveOptions():
            say(f"{file} was edited, so it stays as it is: the servers and options of this command are ignored")
        return
    previous_options = _read_previous_options(file) if old_text else MoveOptions()
    # A rehearsal is a trial move during which WordPress's cron is off. With --replace, that mode is not inherited.
    defaults = replace(previous_options, is_rehearsal=False) if replace_data else previous_options
    options = options.with_defaults(defaults)
    if old_text and options.servers != previous_options.servers and read_layout(file.resolve().parent / FOLDER):
        raise UsageError(
            f"the cluster of {file} already runs on other servers. Omit the addresses, "
            "or, if those servers are a lab, remove it: sudo holdfast lab down"
        )
    if options.servers and not options.host:
        options = replace(options, host=origin.hosts[0].partition(":")[0])
    if options.mail.get("password") and not (file.parent / PASSWORD_FILE).exists():
        _ask_password(file.resolve().parent / PASSWORD_FILE, options.mail["user"])
    if previous_options.is_rehearsal and not options.is_rehearsal:
        # The real move turns the cron on, so close the site until the next import. Otherwise the cron would run on
        # the rehearsal's outdated data.
        vault = Vault.beside(file)
        vault.forget_imports()
        vault.save()
    text = add_stamp(wordpress.render_cluster_file(cluster_name(file), site, options), _STAMP)
    if text != old_text:
        files.replace(file.resolve(), text)
        say(f"wrote {file}")
    if not (gitignore := file.resolve().with_name(".gitignore")).exists():
        files.replace(gitignore, f"{FOLDER}/\n{PASSWORD_FILE}\n")


def _read_previous_options(file: Path) -> MoveOptions:
    """Recover the options of an earlier move from its cluster file. Returns the defaults if it is invalid."""
    try:
        design = open_design(file)
    except SpecError:
        return MoveOptions()
    spec, hostname = design.spec, _site_hostname(design)
    servers = Servers({server.name: server.address for server in spec.hosts}, spec.edge.vip or "")
    mail = spec.mail.model_dump(exclude_defaults=True) if spec.mail else {}
    real_servers = None if servers.in_lab else servers
    is_rehearsal = real_servers is not None and wordpress.REHEARSAL in cluster_text(file)
    return MoveOptions(real_servers, "" if hostname == LAB_VIP else hostname, spec.edge.acme, mail, is_rehearsal)


def _ask_password(path: Path, user: str) -> None:
    password = getpass(f"Password of {clean(user)}: ") if sys.stdin.isatty() else sys.stdin.readline()
    if not password.strip():
        raise UsageError(f"no password was given for {user}: type it, or put it into {path}")
    files.replace(path, password.rstrip("\r\n") + "\n", 0o600)


def _copy_site_code(site: OldSite, origin: Origin, code_dir: Path) -> None:
    if code_dir.exists():
        say(
            f"{code_dir}/ already exists. If the old site's code has changed, delete this folder and run {RERUN_HINT}"
        )
        return
    changed_files = wordpress.copy_code(site, origin, code_dir)
    say(f"copied the site's code to {code_dir}/, and adjusted the settings in {', '.join(changed_files)}")
    if site.skipped_names:
        say(f"left out, as they are links or special files: {format_list(site.skipped_names)}")
    if site.backups:
        say(
            f"left out, as they look like backups: {format_list(site.backups)}. "
            f"If the site offers any of them for download, copy those into {code_dir}/"
        )
    if site.tool_files:
        say(
            f"left out, as your development tools might run commands from them: {format_list(site.tool_files)}. "
            f"If the site needs any of them, copy those into {code_dir}/"
        )
    if wordpress.OBJECT_CACHE in site.names:
        say(f"left out, as it needs the old server's cache: {wordpress.OBJECT_CACHE}")
    if wordpress.DATABASE_DROP_IN in site.names:
        say(f"the site has its own {wordpress.DATABASE_DROP_IN}, so pages fail instead of waiting during a failover")


def _warn_of_old_address(site: OldSite, origin: Origin, hostname: str, code_dir: Path) -> None:
    """Warn of the code files that mention the site's old host name.

    The name is not replaced in these files, because that could create a redirect loop.
    """
    old_hostname = origin.hosts[0]
    if old_hostname == hostname:
        return
    if paths := tuple(wordpress.find_mentions(code_dir, site.code_files, old_hostname)):
        say(f"these files in {code_dir}/ still mention {old_hostname}: {format_list(paths)}")


def _needs_lab(file: Path, design: Design) -> bool:
    """Return whether the cluster file has the default lab addresses, but the lab has not been created yet."""
    hosts = {host.name: host.address for host in design.spec.hosts}
    return hosts == lab_servers(MIN_SERVERS).hosts and not (file.parent / FOLDER / LAB_KEY_FILE).exists()


def _import_data(file: Path, site: OldSite, dump_import: DumpImport, rewriter: DumpRewriter, yes: bool) -> None:
    cluster = open_cluster(file)
    design = cluster.design
    database = find_database(design, LAYER)
    if not database.dumps.load_with_edits:
        raise KnownError(f"layer {database.layer} cannot hold the data of WordPress: its engine was changed")
    # Replace the site's old address and folder in the data while the dump is loaded.
    database = replace(database, dumps=replace(database.dumps, load=database.dumps.load_with_edits(rewriter)))
    folders = filter(site.has_files_to_import, _app_options(design)["files"])
    uploads = {folder: examine_uploads(site.folder / folder, folder) for folder in folders}
    with prepare_files(file, design, LAYER, uploads) as file_imports:
        # Existing data may be replaced. Either the operator has asked for that, or the site is still closed to
        # visitors, in which case its data is left from an earlier attempt.
        run_import(cluster, LAYER, replace(dump_import, database=database), file_imports, replace=True, yes=yes)
    say(f"the old address or folder was replaced in {counted(rewriter.changed_counts.total(), 'value')}")
    if rewriter.skipped_counts:
        values = counted(rewriter.skipped_counts.total(), "value")
        locations = format_list(tuple(rewriter.skipped_counts))
        say(f"the old address or folder was kept in {values} (in {locations}), as replacing it would damage data")
