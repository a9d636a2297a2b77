"""The option ``before_release``: a command that runs once before each release goes live.

The releases for which the command has run are recorded in the application's database, or else in a file.
"""

import json
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from hashlib import sha256

from holdfast.config.fields import duration_seconds
from holdfast.config.spec import Layer
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.restore import PreparedReleasesQuery
from holdfast.core.contract.kinds import LocalSqlTerms
from holdfast.core.contract.parts import Directory, File, Once, Package, Part, Step
from holdfast.core.contract.probes import Output
from holdfast.core.contract.programs import launcher_file
from holdfast.core.contract.sql import Migrations, SqlTerms
from holdfast.core.contract.templates import render
from holdfast.engines.app.clients import client_packages
from holdfast.engines.app.environment import environment_variables, rewritten_database_url
from holdfast.engines.app.spec import (
    AppOptions,
    app_data_dir,
    app_name,
    install_dir,
    local_data_folders,
    program_path,
    unmigrated_file,
)
from holdfast.engines.app.volumes import settings_path


def before_release_package_parts(context: Context) -> Iterator[Part]:
    """Yield the parts that run the ``before_release`` command of an application that is a Debian package.

    A design does not know the package's version, so `service/before_release.py` adds it to the digest.
    """
    layer, options = context.layer, AppOptions.of(context.layer)
    if options.package and options.before_release:
        digest = sha256(f"{options.package}\n{options.before_release}\neach version".encode()).hexdigest()
        # This folder holds the record of releases if the database does not keep one.
        yield Directory(install_dir(layer))
        yield from before_release_parts(context, digest, app_data_dir(layer))


def before_release_parts(context: Context, digest: str, folder: str) -> Iterator[Part]:
    """Yield the part that runs the ``before_release`` command in ``folder``, and the files that it needs.

    ``digest`` identifies the release.
    """
    layer, options = context.layer, AppOptions.of(context.layer)
    # During a live import, the database is a replica of the old site's database, so its schema must not be migrated.
    # The command runs later, in the apply that ends the import.
    if not options.before_release or layer.name in context.spec.live_imports:
        return
    migrations = _migrations(context)
    program, settings_file = _launcher_argv(layer)
    # The command has a separate environment file, because the new release may have other variables than the live one.
    environment_path = f"/etc/holdfast/{app_name(layer)}-before-release.env"
    settings = {
        "application": app_name(layer),
        "user": app_name(layer),
        "runner": program_path(layer, "run"),
        "environment": environment_path,
        "database": program_path(layer, "migrations") if migrations else "",
        "file": _record_file(context),
        "longest_lock_s": duration_seconds(options.longest_lock),
    }
    if options.package:
        settings["package"] = options.package
    if migrations:
        settings |= {"watches_locks": migrations.watches_locks, "replaces_file": migrations.replaces_file}
        # An application may want DATABASE_URL in a form of its own, such as JDBC's.
        if own_url := rewritten_database_url(context):
            settings["login_file"] = login_path = f"/etc/holdfast/{app_name(layer)}-migrations.env"
            content = render(__package__, "app.env.j2", variables={"DATABASE_URL": own_url})
            yield File(login_path, content, mode=0o600, sensitive=True)
        yield from {Package(migrations.client_package)} - {*client_packages(context)}
        yield launcher_file(program_path(layer, "migrations"), migrations.subcommand)
    yield launcher_file(program, "app before_release")
    yield File(settings_file, json.dumps(settings, indent=1) + "\n")
    content = render(__package__, "app.env.j2", variables=environment_variables(context))
    yield File(environment_path, content, mode=0o600, sensitive=True)
    if migrations and migrations.replaces_file:
        is_adopted = ("test", "!", "-e", _record_file(context))
        yield Step(f"record of the releases of {layer.name}", (program, settings_file, "adopt"), is_adopted)
    release_name = digest[:12] if options.package else folder.rpartition("/")[2]
    yield Once(
        f"before release {release_name}",
        (program, settings_file, "run", digest, folder, options.before_release),
        unless=(program, settings_file, "known", digest),
        # Hosts may have different versions of a package. The database knows for which the command has run.
        mark=() if options.package and migrations else (program, settings_file, "mark", digest),
        required_files=tuple(settings_path(layer, path) for path in sorted(options.settings)),
        package=options.package,
        pending_file=unmigrated_file(layer),
    )


def prepared_releases_query(context: Context) -> PreparedReleasesQuery | None:
    """Return the query that lists the releases for which ``before_release`` has run; None if it is not set."""
    layer, spec = context.layer, context.spec
    if not AppOptions.of(layer).before_release or layer.name not in spec.sources or layer.name in spec.live_imports:
        return None
    # The query runs where the releases are recorded: on the database server, or else on the application's host.
    record_keeper = context.bindings_of(SqlTerms)[0].server if _migrations(context) else context.member
    list_argv, mark_argv = ((*_launcher_argv(layer), verb) for verb in ("list", "mark"))
    return PreparedReleasesQuery(record_keeper.component, list_argv, read_prepared_releases, mark_argv)


def read_prepared_releases(output: Output) -> Mapping[str, datetime] | None:
    """Return the time at which ``before_release`` ran for each release, or None if the query failed."""
    if output.exit_code:
        return None
    return {
        release: datetime.fromtimestamp(timestamp, UTC) for release, timestamp in json.loads(output.stdout).items()
    }


def _migrations(context: Context) -> Migrations | None:
    """Return the database engine's program that supervises migrations and records releases.

    Return None if the engine has no such program, or if this host has no route to a database.
    """
    databases = context.bindings_of(SqlTerms) if context.bindings_of(LocalSqlTerms) else ()
    return databases[0].offer.terms.migrations if databases else None


def _launcher_argv(layer: Layer) -> tuple[str, str]:
    """Return the paths of the launcher of `service/before_release.py` and of its settings file."""
    return program_path(layer, "before-release"), f"/etc/holdfast/{app_name(layer)}-before-release.json"


def _record_file(context: Context) -> str:
    """Return the file that records releases if no database does.

    It is in the application's first local data folder, if there is one, so that it is restored with the data.
    """
    # The file never goes into a container's data folders, because the image decides who owns them.
    layer = context.layer
    local_folders = () if AppOptions.of(layer).image else local_data_folders(context.spec, layer)
    return f"{next(iter(local_folders), install_dir(layer))}/.released"
