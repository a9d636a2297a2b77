"""Build the staging copy of an application. The original application is called *production*.

The copy is built as an ordinary application. It has its own database server, which is set up as the copy's only
background worker.
"""

import json
import posixpath
import re
from collections.abc import Iterator
from dataclasses import replace

from holdfast.common.domains import is_wildcard
from holdfast.config.new_defaults import NewDefault
from holdfast.config.options.folders import shared_folder_paths
from holdfast.config.spec import NO_CACHE, Host, Layer, Spec
from holdfast.core.contract.context import Binding, Context, Declaration, Need, Offer
from holdfast.core.contract.kinds import LocalSqlTerms, SharedFolderTerms
from holdfast.core.contract.parts import (
    Directory,
    Effect,
    File,
    Package,
    Part,
    Secret,
    User,
    systemd_drop_in,
    value_mark,
)
from holdfast.core.contract.programs import launcher_file
from holdfast.core.contract.sql import SqlTerms, database_account
from holdfast.core.contract.templates import render
from holdfast.core.contract.thresholds import UPLOADS_REFUSED_PERCENT
from holdfast.engines.app.background import Worker
from holdfast.engines.app.build import build as build_application
from holdfast.engines.app.build import declare as declare_application
from holdfast.engines.app.environment import CA_FILE
from holdfast.engines.app.recipes import DEPENDENCY_BIN_DIRS
from holdfast.engines.app.spec import (
    NO_DATABASE,
    AppOptions,
    app_data_dir,
    app_name,
    app_unit,
    data_folder_path,
    environment_file,
    install_dir,
    port_of,
    program_path,
    working_dir,
)
from holdfast.engines.app.static import static_command
from holdfast.engines.app.units import SANDBOX
from holdfast.engines.app.workers import workers_by_unit
from holdfast.engines.app.writable import folders_in_code
from holdfast.features.staging.engine.fence import fence_parts
from holdfast.features.staging.engine.names import StagingNames
from holdfast.features.staging.engine.openings import OPEN_REQUEST, SHUT_REQUEST, UPDATE_GROUP, Opening
from holdfast.state.staging_copies import StagingTerms

# The resource limits of the copy's units. They give production priority, also when memory runs out.
LIMITS = ("CPUWeight=20", "IOWeight=20", "MemoryMax=1G", "OOMScoreAdjust=500")
# The number of PHP worker processes.
PHP_CHILDREN = 6


def place(spec: Spec, production: Layer) -> tuple[str, ...]:
    """Return the host of an application's staging copy; none if the application itself no longer runs there."""
    staging = spec.stagings.get(production.name)
    if staging and staging.host in production.hosts and not find_obstacle(spec, production):
        return (staging.host,)
    return ()


def find_obstacle(spec: Spec, production: Layer) -> str:
    """Return why an application cannot have a staging copy, or "" if it can."""
    options, names = AppOptions.of(production), StagingNames(production)
    if spec.sites:
        return "staging does not work with two sites yet"
    if not spec.of_kind("edge"):
        return "staging needs an `edge` layer"
    if options.image or not options.source:
        return f"staging needs a `source` directory, but {production.name} is a package or a container"
    if options.clients:
        return f"a staging copy is reached through the edge, but {production.name} is an internal service"
    if names.member in spec.layers:
        return f"the copy would be called {names.member}, which is the name of a layer"
    if len(names.user) > 32:
        return f"the copy's user {names.user} would have more than 32 characters"
    return ""


def new_defaults(spec: Spec, production: Layer) -> Iterator[NewDefault]:
    """Yield the changed defaults that affect an existing copy."""
    if place(spec, production):
        change = f"the staging copy of {production.name} reaches no outside service"
        effect = "it restarts once; to install plugins in its browser or to try payments, run holdfast staging open"
        yield NewDefault(change, effect, "", since=(2, 1))


def production_domains(spec: Spec, production: Layer) -> tuple[str, ...]:
    """Return the domains or addresses under which visitors reach production, the longest first."""
    domains = [domain for domain in AppOptions.of(production).domains if not is_wildcard(domain)]
    if domains:
        return tuple(sorted(domains, key=len, reverse=True))
    edge_addresses = (spec.host(host).external_address for host in spec.hosts_of("edge"))
    return (spec.edge.visitor_host_header or next(edge_addresses),)


def _staging_domain(spec: Spec, production: Layer) -> str:
    """Return the domain under which the copy gets its requests. A rehearsal replays those of production."""
    return spec.stagings[production.name].domain or production_domains(spec, production)[0]


def _has_database(spec: Spec, production: Layer) -> bool:
    return bool(spec.of_kind("database")) and AppOptions.of(production).database != NO_DATABASE


def staging_layer(spec: Spec, production: Layer) -> Layer:
    """Return the copy as a layer. It inherits no job, cache, shared folder or user-supplied secret."""
    names, production_options = StagingNames(production), AppOptions.of(production)
    layer = replace(production, name=names.layer, hosts=place(spec, production), owner=production.name)
    # The copy's domain replaces production's domains in the environment, except in mail addresses and longer names.
    domain_pattern = "|".join(map(re.escape, production_domains(spec, production)))
    environment = {
        name: re.sub(
            rf"(?<![\w.@-])({domain_pattern})(?![\w.-])", spec.stagings[production.name].domain or r"\1", text
        )
        for name, text in production_options.environment.items()
        # The copy listens on a port of its own.
        if (name, text) != ("PORT", str(port_of(production)))
    }
    database_arguments = f"serve {names.folder}/database {names.database_port} {names.folder}/tls"
    database = Worker(command=f"{names.program_path('serve')} {names.program_path('database')} {database_arguments}")
    document_root = production_options.php
    if document_root:
        document_root = posixpath.normpath(f"{working_dir(production)}/{document_root}")
        environment["PHP_CHILDREN"] = str(PHP_CHILDREN)
    options = AppOptions.model_construct(
        command=f"{names.program_path('serve')} {production_options.command or program_path(layer, 'php')}",
        php=document_root,
        port=names.port,
        environment=environment,
        # These secrets get new values, so that an intruder in the copy cannot forge production's cookies.
        secrets=production_options.secrets,
        workers={"database": database} if _has_database(spec, production) else {},
        database=NO_DATABASE,
        database_tls=production_options.database_tls,
        database_scheme=production_options.database_scheme,
        # The copy gets the same variables, but no pooler: its database never changes the leader.
        database_pooling=production_options.database_pooling,
        cache=NO_CACHE,
        mail="catch",
    )
    if production_options.static:
        site = {
            "command": f"{names.program_path('serve')} {static_command(layer)}",
            "static": f"{working_dir(production)}/{production_options.static}",
            "fallback": production_options.fallback,
            "path": production_options.path,
        }
        options = options.model_copy(update=site)
    return replace(layer, options=options)


def declare(spec: Spec, production: Layer, host: Host) -> Declaration:
    """Declare that the edge (the load balancer) may route visitors to the copy.

    The copy declares a need for production's database only to get that database's description (`SqlTerms`), which
    includes the program that runs the copy's own database server. The firewall blocks the copy's access to
    production's database. Likewise, the shared folder is needed only to fill the copy.
    """
    names, domain = StagingNames(production), spec.stagings[production.name].domain
    declaration = declare_application(spec, staging_layer(spec, production), host)
    terms = StagingTerms(domain, names.password_secret, production_domains(spec, production))
    return replace(
        declaration,
        offers=(Offer(terms, names.port, unauthenticated=True),) if domain else (),
        needs=(
            *declaration.needs,
            Need("sql", AppOptions.of(production).database, optional=True, connects=False),
            Need("shared-folder", scope="here", optional=True, connects=False),
        ),
        ports=(names.database_port,) if domain else (names.port, names.database_port),
        untrusted_users=tuple(
            replace(entry, user=_without_fixed_uid(entry.user)) for entry in declaration.untrusted_users
        ),
    )


def _without_fixed_uid(user: User) -> User:
    """Return the user with ``uid=0``, which lets the system choose the UID.

    An application has a fixed UID, so that its files in a shared folder have the same owner on every host. The copy
    shares no folder, and must not take a UID that an application added later would need.
    """
    return replace(user, uid=0)


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of the copy. Its units start at once, but wait until `holdfast staging create` loads data."""
    production, names = context.layer, StagingNames(context.layer)
    app_context = _as_application(context)
    properties = _unit_properties(production, app_context.layer)
    web_unit = app_unit(app_context.layer)
    units = (web_unit, *workers_by_unit(app_context.layer, single=False))
    serve_script = _render(context, "serve.sh.j2", percent=UPLOADS_REFUSED_PERCENT)
    environment = environment_file(app_context.layer)
    command_script = _render(
        context, "run.sh.j2", properties=SANDBOX + properties, environment=environment, update_group=UPDATE_GROUP
    )
    drop_in = _render(context, "staging.conf.j2", properties=properties)
    application_parts = build_application(app_context)
    return (
        *(_without_fixed_uid(part) for part in application_parts if isinstance(part, User)),
        *fence_parts(context),
        *(part for part in application_parts if not isinstance(part, User)),
        Secret(names.password_secret, length=20),
        Directory(names.folder, group=names.user, mode=0o750),
        *(Directory(f"{names.folder}/{name}", names.user, names.user, 0o700) for name in ("code", "database")),
        File(names.program_path("serve"), serve_script, mode=0o755),
        File(names.program_path("command"), command_script, mode=0o755),
        launcher_file(names.program_path("tool"), "staging tool"),
        File(names.config_path("staging.json"), _render_settings(context, app_context.layer)),
        *(systemd_drop_in(unit_name, drop_in) for unit_name in units),
        *_database_parts(app_context, names),
        *(_php_parts(context, web_unit) if AppOptions.of(production).php else ()),
    )


def _render(context: Context, template: str, **values: object) -> str:
    production = context.layer
    values |= {"domain": _staging_domain(context.spec, production), "current": working_dir(production)}
    return render(__package__, template, names=StagingNames(production), bin_dirs=DEPENDENCY_BIN_DIRS, **values)


def _as_application(context: Context) -> Context:
    """Return the context in which the copy is built like an application, but with its own database server."""
    names = StagingNames(context.layer)
    port = names.database_port
    production_terms = (SqlTerms, SharedFolderTerms)
    bindings = [binding for binding in context.bindings if not isinstance(binding.offer.terms, production_terms)]
    for binding in context.bindings_of(SqlTerms)[:1]:
        terms = replace(binding.offer.terms, secret_prefix=f"{names.secret_prefix}database", rotation_user=None)
        # Keep production's account name, because the views and triggers in its dump name that account as their owner.
        need = replace(binding.need, account=database_account(context.layer.name))
        bindings.append(replace(binding, offer=Offer(terms, port), need=need))
        # An application normally reaches its database through a local HAProxy with several ports. The copy has no
        # such proxy, so each of those ports is set to the port of the copy's database server.
        database = need.layer or context.spec.of_kind("database")[0].name
        route = Offer(LocalSqlTerms(replica_port=port, plain_ports=(port, port)), port, layer=database)
        bindings.append(Binding(binding.client, binding.client, context.host, route, need))
    other_ports = tuple(other_port for other_port in context.egress.ports if other_port != port)
    layer, egress = staging_layer(context.spec, context.layer), replace(context.egress, ports=other_ports)
    return replace(context, layer=layer, bindings=tuple(bindings), egress=egress)


def _unit_properties(production: Layer, copy_layer: Layer) -> tuple[str, ...]:
    """Return unit settings that mount the copy's files at production's paths, which the code refers to."""
    folder = StagingNames(production).folder
    return (
        f"TemporaryFileSystem={install_dir(production)}:ro",
        f"BindPaths={folder}/code:{working_dir(production)} {app_data_dir(copy_layer)}:{app_data_dir(production)}",
        f"BindReadOnlyPaths=-{install_dir(production)}/dependencies -{folder}/tls.crt:{CA_FILE}",
        f"ReadWritePaths={folder}/database",
        # These daemons would look up names for the copy, as users that the fence does not stop.
        "InaccessiblePaths=-/run/systemd/resolve/io.systemd.Resolve -/run/dbus/system_bus_socket -/run/nscd",
        *LIMITS,
    )


def _database_parts(app_context: Context, names: StagingNames) -> Iterator[Part]:
    for binding in app_context.bindings_of(SqlTerms):
        secret = binding.offer.terms.secret(binding.need.account)
        yield Package("openssl")
        yield Secret(
            secret, no_rotation_reason="it is valid only for the staging copy; holdfast staging remove deletes it"
        )
        yield File(
            names.config_path("database-password"), value_mark(secret), group=names.user, mode=0o640, sensitive=True
        )
        yield File(names.program_path("database"), binding.offer.terms.standalone_program, mode=0o755)


def _php_parts(context: Context, web_unit: str) -> Iterator[Part]:
    names = StagingNames(context.layer)
    ini = _render(context, "staging.ini.j2")
    yield File(names.config_path("php/staging.ini"), ini, unit=web_unit, effect=Effect.RESTART)
    yield File(names.config_path("prepend.php"), _render(context, "prepend.php.j2"))
    updater = _render(context, "update.php.j2", open_request=OPEN_REQUEST, shut_request=SHUT_REQUEST)
    yield File(names.config_path("update.php"), updater)


def _render_settings(context: Context, copy_layer: Layer) -> str:
    production, names, options = context.layer, StagingNames(context.layer), AppOptions.of(context.layer)
    load_command = (
        names.program_path("database"),
        "load",
        f"{names.folder}/database",
        database_account(production.name),
    )
    locks_command = (names.program_path("database"), "locks", *load_command[2:], str(names.database_port))
    has_database = _has_database(context.spec, production)
    listen_addresses = [(context.host.address, names.port)]
    if has_database:
        listen_addresses.append(("127.0.0.1", names.database_port))
    # `StagingSettings` in `service/tool.py` explains the keys.
    settings: dict[str, object] = {
        "user": names.user,
        "folder": names.folder,
        "state": app_data_dir(copy_layer),
        "units": [app_unit(copy_layer), *workers_by_unit(copy_layer, single=False)],
        "listens": listen_addresses,
        "original": app_name(production),
        "release": working_dir(production),
        "files": {folder: data_folder_path(context.spec, production, folder) for folder in sorted(options.files)},
        "files_in_code": folders_in_code(production),
        "load": (*load_command, names.config_path("database-password")) if has_database else (),
        "locks": (*locks_command, names.config_path("database-password")) if has_database else (),
        "command": names.program_path("command"),
        "fence_unit": names.fence_unit,
        "openings": {
            opening: {"table": names.opening_table(opening), "file": names.opening_file(opening)}
            for opening in Opening
        },
    }
    for binding in context.bindings_of(SharedFolderTerms):
        if (terms := binding.offer.terms).local_copy:
            shared_paths = shared_folder_paths(context.spec, production)
            settings["local_copies"] = {name: terms.path_in_local_copy(path) for name, path in shared_paths.items()}
            settings["check_copy_argv"] = terms.check_copy_argv
    return json.dumps(settings, indent=1) + "\n"


def wrap_command(context: Context, argv: tuple[str, ...]) -> tuple[str, ...]:
    """Return the command that runs ``argv`` with the copy's files, environment and user."""
    return (StagingNames(context.layer).program_path("command"), *argv)
