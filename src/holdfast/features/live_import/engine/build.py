"""Install the importer on a host: its daemon, the SSH key for the old server, and a tunnel to the old database.

During a live import, the importer replicates an application from the old server, which still serves the visitors.
"""

import json
from collections.abc import Iterator
from dataclasses import asdict

from holdfast.config.options.folders import shared_folder_paths
from holdfast.config.spec import Host, Layer, Problem, Spec
from holdfast.core.contract.context import Context, Declaration, Need
from holdfast.core.contract.hooks.live_import import Following, FollowJob, LiveImport, hooks_folder, opened_file
from holdfast.core.contract.kinds import SharedFolderTerms
from holdfast.core.contract.parts import (
    Directory,
    Effect,
    File,
    Package,
    Part,
    Secret,
    escape_marks,
    running_unit,
    value_mark,
)
from holdfast.core.contract.programs import code_digest_file
from holdfast.core.contract.sql import SqlTerms, database_account
from holdfast.core.contract.templates import render
from holdfast.engines.app.spec import AppOptions, app_name, data_folder_path
from holdfast.features.live_import.engine.names import KEY_LENGTH, KEY_TEXT, ImporterNames

NO_ROTATION_REASON = "it is deleted when the import ends"


def place(spec: Spec, application: Layer) -> tuple[str, ...]:
    """Return the hosts of the application, of its database and of the edge, while the application is imported."""
    if application.name not in spec.live_imports:
        return ()
    return tuple({*application.hosts, *find_database_hosts(spec, application), *spec.hosts_of("edge")})


def find_database_hosts(spec: Spec, application: Layer) -> tuple[str, ...]:
    """Return the hosts of the application's database; none if the import includes no database."""
    if not spec.live_imports[application.name].database:
        return ()
    database_name = AppOptions.of(application).database
    layers = (layer for layer in spec.of_kind("database") if not database_name or layer.name == database_name)
    return tuple(host for layer in layers for host in layer.hosts)


def check(spec: Spec, application: Layer) -> Iterator[Problem]:
    """Refuse changes of the cluster file that an import in progress would not survive."""
    path, hint = ("layers", application.name), "undo the edit, or first run holdfast app import --cutover or --abort"
    options = AppOptions.of(application)
    if spec.sites:
        yield Problem(("sites",), f"a second site cannot be added while {application.name} is imported", hint)
    if not options.closed_until_import:
        yield Problem(path, "`closed_until_import` must stay set while the application is being imported", hint)
    for folder in spec.live_imports[application.name].folders:
        if folder not in options.files:
            yield Problem(path, f"the folder {folder} is being imported, so it must stay in `files`", hint)


def declare(spec: Spec, application: Layer, host: Host) -> Declaration:
    """Declare dependencies on the database and the shared folders, in order to learn their settings and paths."""
    options = AppOptions.of(application)
    needs = [Need("sql", options.database, optional=True, connects=False)]
    if host.name in application.hosts:
        layers = sorted(set(options.shared_files(spec).values()))
        needs += (Need("shared-folder", name, scope="here", connects=False) for name in layers)
    has_tunnel = host.name in find_database_hosts(spec, application)
    return Declaration(needs=tuple(needs), ports=(ImporterNames(application).tunnel_port,) if has_tunnel else ())


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host."""
    names, live_import = ImporterNames(context.layer), context.spec.live_imports[context.layer.name]
    folder, settings = names.config_folder, build_settings(context)
    values = {"names": names, "live_import": live_import}
    key_secret = names.key_secret(context.host.name)
    key = KEY_TEXT.format(value_mark(key_secret))
    config_files = {
        "settings.json": json.dumps(settings, indent=1) + "\n",
        "ssh_config": render(__package__, "ssh_config.j2", **values),
        "known_hosts": f"old {live_import.host_key}\n",
    }
    parts: tuple[Part, ...] = (
        Package("openssh-client"),
        Secret(key_secret, KEY_LENGTH, no_rotation_reason=NO_ROTATION_REASON),
        Directory(folder, mode=0o700),
        File.private(f"{folder}/key", key, "root", names.unit, Effect.RESTART),
        *(
            File(f"{folder}/{name}", escape_marks(text), unit=names.unit, effect=Effect.RESTART)
            for name, text in config_files.items()
        ),
        code_digest_file(names.unit, "importer"),
        *running_unit(names.unit, render(__package__, "importer.service.j2", **values)),
    )
    if not settings["database"]:
        return parts
    return (
        *parts,
        Secret(names.password_secret, no_rotation_reason=NO_ROTATION_REASON),
        File.private(f"{folder}/password", value_mark(names.password_secret), "root", names.unit, Effect.RESTART),
        *running_unit(names.tunnel_unit, render(__package__, "tunnel.service.j2", **values)),
    )


def build_settings(context: Context) -> dict[str, object]:
    """Return the contents of settings.json. `ImporterSettings` in `service/settings.py` describes the keys."""
    names, live_import = ImporterNames(context.layer), context.spec.live_imports[context.layer.name]
    folders = live_import.folders if context.host.name in context.layer.hosts else {}
    return {
        "host": context.host.name,
        "config_folder": names.config_folder,
        "run_folder": names.run_folder,
        "hooks_folder": hooks_folder(context.layer.name),
        "opened_file": opened_file(live_import),
        "database": _database_settings(context, live_import),
        "folders": [_folder_settings(context, folder, source) for folder, source in sorted(folders.items())],
    }


def _database_settings(context: Context, live_import: LiveImport) -> dict[str, object] | None:
    local_servers = [binding for binding in context.bindings_of(SqlTerms) if binding.host == context.host]
    if not live_import.database or not local_servers:
        return None
    following = local_servers[0].offer.terms.following
    if not following:
        return None
    job = make_follow_job(context.layer, live_import, following, password="")
    return {"follower": following.follower, "job": asdict(job)}


def make_follow_job(application: Layer, live_import: LiveImport, following: Following, password: str) -> FollowJob:
    """Return the settings for the database engine's `Follower`, the class that replicates the old database."""
    return FollowJob(
        token=live_import.token,
        source_database=live_import.database,
        source_port=live_import.database_port,
        tunnel_port=ImporterNames(application).tunnel_port,
        password=password,
        database=database_account(application.name),
        settings=dict(following.settings),
        facts=dict(live_import.engine_facts),
    )


def _folder_settings(context: Context, folder: str, source: str) -> dict[str, object]:
    spec, application = context.spec, context.layer
    target = data_folder_path(spec, application, folder)
    settings: dict[str, object] = {
        "job": ImporterNames(application).folder_job(spec, folder, context.host.name),
        "source": source,
        "target": target,
        "user": app_name(application),
    }
    if folder in shared_folder_paths(spec, application):
        terms = context.bindings_of(SharedFolderTerms)[0].offer.terms
        mount_point, _, name = target.rpartition("/")
        settings |= {"lock_file": f"{mount_point}/.import-{name}.lock", "bulk_load": terms.bulk_load}
        settings["ended_file"] = f"{mount_point}/.import-{spec.live_imports[application.name].token}.ended"
        if terms.local_copy:
            settings |= {"local_copy": f"{terms.local_copy}/{name}", "check_copy": terms.check_copy_argv}
    return settings
