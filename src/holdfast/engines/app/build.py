"""The application on one host: its files, its environment, its unit."""

import shlex
from collections.abc import Iterator
from dataclasses import replace

from holdfast.config.options.folders import application_uid, shared_folder_paths, volume_folders
from holdfast.config.sources.recipe import release_directories, split_release_name
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Offer
from holdfast.core.contract.egress import UntrustedUser
from holdfast.core.contract.hooks.monitoring import OwnMetricsTerms
from holdfast.core.contract.kinds import HttpTerms, KeptFilesTerms
from holdfast.core.contract.parts import (
    Archive,
    Directory,
    Effect,
    File,
    Link,
    Package,
    Part,
    Secret,
    Unit,
    User,
    operator_secret,
    systemd_unit,
    value_mark,
)
from holdfast.core.contract.services import ServiceTerms
from holdfast.core.contract.sql import database_account
from holdfast.core.contract.templates import render
from holdfast.engines.app.background import site_stop_s
from holdfast.engines.app.before_release import before_release_package_parts, before_release_parts
from holdfast.engines.app.clients import client_packages
from holdfast.engines.app.containers import CONTAINER_PACKAGES, PODMAN, as_container_root, podman_files
from holdfast.engines.app.environment import (
    environment_variables,
    generated_secret_name,
    operator_variable_names,
    private_config_file,
    settings_file_variables,
)
from holdfast.engines.app.network import NETWORK_PACKAGES, TUN_CHECK, container_program, service_needs
from holdfast.engines.app.php import PHP_PACKAGES, php_parts
from holdfast.engines.app.recipes import interpreter_packages
from holdfast.engines.app.shared_folders import MERGE_STALL_S, shared_parts, sharing_check_command, sqlite_parts
from holdfast.engines.app.spec import (
    AppOptions,
    app_data_dir,
    app_name,
    app_unit,
    container_id_range,
    current_release,
    environment_file,
    health_check_host,
    install_dir,
    is_awaiting_import,
    local_data_folders,
    local_volume_folders,
    port_of,
    program_path,
    shard_layers_by_variable,
    source_location,
    web_unit,
    working_dir,
)
from holdfast.engines.app.static import static_command, static_parts
from holdfast.engines.app.stray_data import stray_parts
from holdfast.engines.app.units import (
    UnitRole,
    memory_limit_parts,
    mount_program_parts,
    ports_drop_in,
    render_app_unit,
    render_runner_script,
    stopping_parts,
    variables_program,
)
from holdfast.engines.app.volumes import SEED_STALL_S, settings_path, volume_parts
from holdfast.engines.app.workers import restart_timeout_s, single_target_name, worker_parts
from holdfast.engines.app.writable import mount_point_check, scratch_folders
from holdfast.engines.mail.senders import blocked_mail_ports, mail_mode_of

# Installing this keeps an application's Debian package from asking questions and creating a database on each host.
NO_DBCONFIG_PACKAGE = "dbconfig-no-thanks"


def declare(spec: Spec, layer: Layer, host: Host) -> Declaration:
    """Declare what the application offers to the edge or to its clients, and the local routes that it needs."""
    options = AppOptions.of(layer)
    # The application connects to the HAProxy on its own host ("local-sql", "local-cache"). From the database and the
    # caches themselves ("sql", "cache"), it needs only the credentials.
    needs = [
        Need("local-sql", options.database, scope="here", optional=True),
        Need("sql", options.database, optional=True, connects=False, account=database_account(layer.name)),
        Need("pooled-sql", layer.name, scope="here", optional=True),
    ]
    for cache in spec.caches_of(layer):
        needs += (Need("local-cache", cache.name, scope="here"), Need("cache", cache.name, connects=False))
    needs += (Need("cache-shard", name) for name in shard_layers_by_variable(spec, layer).values())
    needs += service_needs(spec, layer)
    if options.kept_folders:
        # On a new server the application's files are restored before it starts.
        needs.append(Need("saved-files", scope="here", optional=True, connects=False))
    for name in sorted({*options.shared_files(spec).values()}):
        needs.append(Need("shared-folder", name, scope="here", connects=False))
    if options.needs_dcs:
        needs.append(Need("lock"))
    if mail_mode_of(spec, layer):
        needs.append(Need("mail", scope="here"))
    health_host, awaits_import = health_check_host(spec, layer, host), is_awaiting_import(spec, layer)
    http_terms = HttpTerms(
        options.health,
        health_host,
        options.domains,
        options.path,
        awaits_import,
        options.page_cache_s,
        options.single,
        is_cgi=bool(options.php),
        is_sticky=options.sticky and not options.single,
        private_path=options.metrics,
        concurrency=options.concurrency,
    )
    service_terms = ServiceTerms(options.health, options.single)
    # The port is unauthenticated: the application trusts the edge's X-Forwarded-* headers, whoever sends them.
    offer = Offer(service_terms if options.clients else http_terms, port_of(layer), unauthenticated=True)
    metrics_terms = OwnMetricsTerms(options.metrics, health_host)
    metrics_offers = [Offer(metrics_terms, offer.port, unauthenticated=True)] if options.metrics else []
    return Declaration(
        offers=(offer, *metrics_offers, *_backup_offers(spec, layer, host)),
        needs=tuple(needs),
        user=app_name(layer),
        untrusted_users=(_untrusted_user(spec, layer),),
        identities=("lock",) if options.needs_dcs else (),
    )


def _untrusted_user(spec: Spec, layer: Layer) -> UntrustedUser:
    """Return the application's user with the services that the firewall allows it to connect to."""
    id_range = container_id_range(layer) if AppOptions.of(layer).image else None
    allowed_services = ("local-sql", "pooled-sql", "local-cache", "cache-shard", "local-service", "mail")
    return UntrustedUser(
        application_user(layer), allowed_services, id_range, layer.name, blocked_mail_ports(spec, layer)
    )


def application_user(layer: Layer) -> User:
    """Return the system user that an application runs as."""
    return User(app_name(layer), home=app_data_dir(layer), uid=application_uid(layer))


def _backup_offers(spec: Spec, layer: Layer, host: Host) -> tuple[Offer[KeptFilesTerms], ...]:
    """Offer the folders to back up.

    Each host backs up its local folders. The layer's first host also backs up the shared folders. The second host
    takes over while the first one makes no backups.
    """
    shared_folders = tuple(shared_folder_paths(spec, layer).values())
    primary_folders = shared_folders if host.name in layer.hosts[:1] else ()
    fallback_folders = shared_folders if host.name in layer.hosts[1:2] else ()
    folders = (*local_data_folders(spec, layer), *local_volume_folders(spec, layer), *primary_folders)
    volumes = tuple(volume_folders(spec, layer).values())
    terms = KeptFilesTerms(layer.name, folders, app_name(layer), primary_folders, fallback_folders, volumes)
    return (Offer(terms, port_of(layer)),) if terms.folders or fallback_folders else ()


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one application host."""
    layer, options = context.layer, AppOptions.of(context.layer)
    return (
        *(Package(name, app_unit(layer), masked=True) for name in _packages(context)),
        # `holdfast app import` copies files with rsync.
        *((Package("rsync"),) if options.kept_folders else ()),
        *client_packages(context),
        *(_generated_secret(layer, name) for name in options.secrets),
        *(operator_secret(layer.name, name) for name in operator_variable_names(context)),
        application_user(layer),
        *_directories(context.spec, layer),
        _environment_file_part(context),
        *((_environment_file_part(context, is_web_server=True),) if options.database_pooling else ()),
        *((*podman_files(), *volume_parts(context.spec, layer)) if options.image else ()),
        container_program(context, PODMAN) if options.image else variables_program(),
        *stopping_parts(context),
        *memory_limit_parts(context),
        File(program_path(layer, "run"), render_runner_script(context), mode=0o755),
        *_settings_parts(context),
        *shared_parts(context),
        *sqlite_parts(context.spec, layer),
        *mount_program_parts(context),
        *php_parts(context),
        *static_parts(context),
        *_release_parts(context),
        *_web_unit_parts(context),
        *worker_parts(context),
        *stray_parts(layer),
    )


def _directories(spec: Spec, layer: Layer) -> Iterator[Directory]:
    if source_location(layer):
        # Releases contain files that other users must not read, such as settings with passwords.
        yield Directory(install_dir(layer), group=app_name(layer), mode=0o750)
    for folder in (*local_data_folders(spec, layer), *scratch_folders(layer)):
        # The unit itself creates `app_data_dir`. For a container, the unit creates all the other folders too.
        if folder != app_data_dir(layer) and not AppOptions.of(layer).image:
            yield Directory(folder, owner=app_name(layer), group=app_name(layer), mode=0o750)


def _environment_file_part(context: Context, *, is_web_server: bool = False) -> File:
    variables = environment_variables(context, is_web_server=is_web_server)
    text = render(__package__, "app.env.j2", variables=variables) + context.spec.rotation.comment
    path = environment_file(context.layer, is_web_server=is_web_server)
    return File.private(path, text, "root", app_unit(context.layer), Effect.RESTART)


def _web_command(layer: Layer) -> str:
    """Return the command of an application's web server; "" for the one that its image names."""
    options = AppOptions.of(layer)
    if options.command or options.image:
        return options.command
    return static_command(layer) if options.static else program_path(layer, "php")


def _web_unit_parts(context: Context) -> Iterator[Part]:
    """Yield the web server's unit, with the checks that must pass before it is restarted."""
    layer, options = context.layer, AppOptions.of(context.layer)
    title = "The application" if layer.name == "app" else f"The application {layer.name}"
    # A web server may exit while its database is down. It is restarted after a short delay, as visitors are waiting.
    stop_times_s = options.stop_s, site_stop_s(options.stop_within)
    role = UnitRole(f"{title} (by Holdfast)", *stop_times_s, max_restart_delay="2s", is_web_server=True)
    command = _web_command(layer)
    if options.single:
        instance_role = replace(role, part_of=single_target_name(layer), is_single=True)
        instance_text = render_app_unit(context, web_unit(layer), command, instance_role)
        # With `single`, the web server has a unit of its own, which a guard process starts on one host at a time.
        # Restarting the application's main unit restarts the guard, and therefore the web server.
        yield File(
            f"/etc/systemd/system/{web_unit(layer)}", instance_text, unit=app_unit(layer), effect=Effect.RESTART
        )
        # The main unit then runs no program of the application.
        command = "true"
        role = UnitRole(f"Prepare this host to run {app_name(layer)}", stop_s=10, site_stop_s=10, only_prepares=True)
    yield systemd_unit(app_unit(layer), render_app_unit(context, app_unit(layer), command, role))
    yield ports_drop_in(context, web_unit(layer))
    sharing_check = sharing_check_command(context)
    checks = [shlex.join(argv) for argv in (mount_point_check(context.spec, layer), sharing_check) if argv]
    if AppOptions.of(layer).image:
        image_folder = release_directories(install_dir(layer), context.spec.sources[layer.name].digest)[0]
        checks.append(shlex.join((program_path(layer, "volumes"), "check", image_folder)))
        checks.append(TUN_CHECK)
    verify = ("sh", "-c", " && ".join(checks)) if checks else ()
    # The unit gets more time if it may first have to copy files into a shared folder or a volume.
    copy_timeout_s: float = 0
    if sharing_check:
        copy_timeout_s = MERGE_STALL_S
    elif options.kept_volumes:
        copy_timeout_s = SEED_STALL_S
    timeout_s = restart_timeout_s(layer) + copy_timeout_s
    yield Unit(app_unit(layer), verify=verify, timeout_s=timeout_s, loads_data=bool(copy_timeout_s))


def _generated_secret(layer: Layer, variable: str) -> Secret:
    command = f"holdfast secret set {variable} --app {layer.name}"
    reason = f"the application may have stored it, or encrypted data with it. If changing it is safe, run {command}"
    return Secret(generated_secret_name(layer, variable), no_rotation_reason=reason)


def _settings_parts(context: Context) -> Iterator[Part]:
    """Yield the user's configuration files for a package or an image. They may contain passwords."""
    layer = context.layer
    for number, (path, local_file) in enumerate(sorted(AppOptions.of(layer).settings.items())):
        name = f"{app_name(layer)}/settings/{number}"
        yield Secret(name, file=local_file, variables=settings_file_variables(context))
        file = private_config_file(layer, settings_path(layer, path), value_mark(name))
        # In a container, any user may need to read the file. On the host, only root can enter the file's folder.
        yield replace(file, group="root", mode=0o644) if AppOptions.of(layer).image else file


def _packages(context: Context) -> list[str]:
    options, source = AppOptions.of(context.layer), context.spec.sources.get(context.layer.name)
    if options.image:
        return [*CONTAINER_PACKAGES, *NETWORK_PACKAGES]
    app_packages = (
        (options.package, NO_DBCONFIG_PACKAGE) if options.package else interpreter_packages(options.command)
    )
    app_packages += source.runtime_packages if source else ()
    return sorted({*options.packages, *app_packages, *(PHP_PACKAGES if options.php else ())})


def _release_parts(context: Context) -> Iterator[Part]:
    layer, source = context.layer, context.spec.sources.get(context.layer.name)
    if source is None:
        yield from before_release_package_parts(context)
        return
    # Each release has its own folder, so that a rollback only switches the link back.
    source_digest, dependencies_digest = split_release_name(source.digest)
    folder, dependencies_folder = release_directories(install_dir(layer), source.digest)
    if dependencies_digest:
        yield Archive(dependencies_folder, source.name, dependencies_digest, unit=app_unit(layer))
    yield Archive(folder, source.name, source_digest, dependencies_folder, app_unit(layer))
    yield from before_release_parts(context, source.digest, folder)
    yield Link(current_release(layer), folder, unit=app_unit(layer), effect=Effect.RESTART)


def wrap_command(context: Context, argv: tuple[str, ...]) -> tuple[str, ...]:
    """Wrap a command so that it runs with the application's files, environment and user."""
    return (program_path(context.layer, "run"), working_dir(context.layer), *argv)


def wrap_host_command(context: Context, argv: tuple[str, ...]) -> tuple[str, ...]:
    """Wrap a command so that it runs as the owner of the application's files, but never inside a container."""
    if AppOptions.of(context.layer).image:
        return as_container_root(context.layer, argv)
    return wrap_command(context, argv)
