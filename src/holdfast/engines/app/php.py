"""A PHP site: Apache in front of PHP-FPM, with sessions shared between hosts.

Apache is used because such sites come with `.htaccess` files, and no other web server reads them.
"""

import posixpath
from collections.abc import Iterator
from functools import partial

from holdfast.config.options.folders import shared_folder_paths
from holdfast.config.spec import Layer
from holdfast.core.contract import memory_budget, programs
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.logs import SENSITIVE_PATH
from holdfast.core.contract.parts import Effect, File, Package, Part, value_mark
from holdfast.core.contract.templates import render
from holdfast.engines.app.environment import CA_FILE, cache_terms_and_port, private_config_file
from holdfast.engines.app.private_files import apache_condition
from holdfast.engines.app.private_folders import private_folders
from holdfast.engines.app.spec import (
    DEFAULT_HEALTH_PATH,
    AppOptions,
    app_data_dir,
    app_name,
    app_unit,
    cache_layers_by_variable,
    current_release,
    port_of,
    program_path,
)
from holdfast.engines.app.writable import code_mounts, folders_in_code
from holdfast.engines.app.written import PAGE_CACHE

# Extensions that PHP sites take for granted, because hosting providers install them.
EXTENSIONS = tuple(
    f"php-{name}" for name in ("bcmath", "curl", "gd", "intl", "mbstring", "mysql", "pgsql", "sqlite3", "xml", "zip")
)
# Only Apache's binaries are installed, because its main package would bring its own service and configuration.
PHP_PACKAGES = ("apache2-bin", "media-types", "php-cli", "php-fpm", *EXTENSIONS)
# The folder for the sockets of the web server and of PHP. Each site sees a private folder at this path.
SOCKET_DIR = "/run/holdfast-php"
# The Apache modules that `.htaccess` files of common applications use. Compression is left to the edge.
MODULES = (
    *("mpm_event", "authz_core", "authz_host", "authz_user", "authz_groupfile", "access_compat"),
    *("authn_core", "authn_file", "auth_basic", "auth_digest"),
    *("alias", "dir", "env", "expires", "ext_filter", "headers", "macro", "mime", "negotiation", "rewrite"),
    *("setenvif", "remoteip", "proxy", "proxy_fcgi"),
)
# The folder for the configuration that is generated from `.htaccess` files at each start.
HTACCESS_OUTPUT = f"{SOCKET_DIR}/htaccess"


def php_parts(context: Context) -> Iterator[Part]:
    """Yield the settings of the web server and of PHP, and the program that runs both."""
    layer, options = context.layer, AppOptions.of(context.layer)
    if not options.php:
        return
    # The option `php` names the document root. It is relative to the release; for a package it is absolute.
    root = posixpath.normpath(posixpath.join(current_release(layer), options.php))
    shared_paths = list(shared_folder_paths(context.spec, layer).values())
    # Only a staging copy has a `layer.owner`: the name of the production application that it was copied from.
    is_staging = bool(layer.owner)
    production = context.spec.layers.get(layer.owner, layer)
    # Apache runs no scripts in the upload folders. A staging copy has the same upload folders as production.
    uploads = [mount_point for _, mount_point in code_mounts(context.spec, production, current_release(production))]
    render_template = partial(
        render,
        __package__,
        name=app_name(layer),
        folder=_config_folder(layer),
        root=root,
        uploads=[*uploads, *options.writable],
        private_folders=list(private_folders(context.spec, production).values()),
        health_path=DEFAULT_HEALTH_PATH,
        socket_dir=SOCKET_DIR,
        htaccess_output=HTACCESS_OUTPUT,
        # Scripts owned by this user are never run. A staging copy is exempt, because its user owns its code.
        untrusted_owner="nobody" if is_staging else app_name(layer),
        is_staging=is_staging,
        stop_s=options.stop_s,
    )
    apache_conf = render_template(
        "apache.conf.j2",
        address=context.host.address,
        port=port_of(layer),
        is_private_file=apache_condition(AppOptions.of(production), root),
        mirrored_folders=shared_paths if context.spec.sites else [],
        modules=MODULES,
        sensitive_path=SENSITIVE_PATH,
    )
    yield _config_file(layer, "apache.conf", apache_conf)
    # The number of PHP processes reserved for health checks. The default health path runs no PHP code, which leaves
    # only the probe of the home page. A custom health path runs PHP four times a second, so it needs more processes.
    check_processes = 1 if options.health == DEFAULT_HEALTH_PATH else 4
    yield _config_file(layer, "php-fpm.conf", render_template("php-fpm.conf.j2", check_processes=check_processes))
    yield from _ini_parts(context)
    yield programs.launcher_file(program_path(layer, "htaccess"), "app htaccess")
    yield programs.code_digest_file(app_unit(layer), "app htaccess")
    if shared_paths:
        yield _config_file(layer, "uploads.php", render_template("uploads.php.j2"))
    start_script = render_template(
        "php.sh.j2",
        preload=f"{_config_folder(layer)}/uploads.php" if shared_paths else "",
        memory_command=f"{memory_budget.PROGRAM} {layer.name}",
        package_folders=[name for name in folders_in_code(layer) if options.package and name not in options.public],
        locks_sessions=bool(cache_layers_by_variable(context.spec, layer)),
        htaccess_program=program_path(layer, "htaccess"),
    )
    yield File(program_path(layer, "php"), start_script, mode=0o755, unit=app_unit(layer), effect=Effect.RESTART)


def _ini_parts(context: Context) -> Iterator[Part]:
    """Yield PHP's ini file and scripts, and the extension that stores sessions in the cache if there is one."""
    layer, body_max = context.layer, context.spec.edge.max_body_size.upper()
    handler, path = _session_storage(context)
    if path:
        yield Package(f"php-{handler}", app_unit(layer), masked=True)
        yield _config_file(layer, "keep-locks.php", render(__package__, "keep-locks.php.j2"))
    yield _config_file(layer, "complete-input.php", render(__package__, "complete-input.php.j2"))
    path, folder = path or app_data_dir(layer), _config_folder(layer)
    ini = render(__package__, "php.ini.j2", handler=handler, path=path, body_max=body_max, folder=folder)
    yield _config_file(layer, "php/holdfast.ini", ini)


def purge_cache_command(layer: Layer) -> tuple[str, ...]:
    """Return the command that deletes WordPress's cached pages, or () if the site has no folder for them.

    Plugins also keep rules, scripts and fonts in that folder, and an empty index.html that prevents directory
    listings. The command does not delete those files.
    """
    folders = [
        f"{app_data_dir(layer)}/{folder}/" for folder in AppOptions.of(layer).files if folder.endswith(PAGE_CACHE)
    ]
    page_filter = ("-type", "f", "(", "-name", "*.html*", "-o", "-name", "*wp-cache-*", ")", "!", "-empty")
    return ("find", *folders, "-ignore_readdir_race", *page_filter, "-delete") if folders else ()


def _config_file(layer: Layer, name: str, text: str) -> File:
    return private_config_file(layer, f"{_config_folder(layer)}/{name}", text)


def _config_folder(layer: Layer) -> str:
    return f"/etc/{app_name(layer)}"


def _session_storage(context: Context) -> tuple[str, str]:
    """Return PHP's session handler and save path for the cache, or ``("files", "")`` without a cache."""
    cache_layers = cache_layers_by_variable(context.spec, context.layer)
    if not cache_layers:
        return "files", ""
    terms, port = cache_terms_and_port(context, cache_layers["CACHE_URL"])
    query = f"auth[]={terms.user}&auth[]={value_mark(terms.secret)}&stream[cafile]={CA_FILE}"
    path = f"tls://127.0.0.1:{port}?{query}&prefix={app_name(context.layer)}:"
    # The handler and its PHP extension are named after the cache's URL scheme, without the trailing "s" for TLS.
    return terms.scheme.removesuffix("s"), path
