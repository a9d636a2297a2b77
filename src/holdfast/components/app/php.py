"""A PHP site: Apache in front of PHP-FPM, with sessions shared between hosts.

Apache is used because such sites come with `.htaccess` files, and no other web server reads them.
"""

import posixpath
import re
from collections.abc import Iterator

from holdfast.components.app.environment import CA_FILE, cache_terms_and_port
from holdfast.components.app.spec import (
    DEFAULT_HEALTH_PATH,
    AppOptions,
    app_data_dir,
    app_name,
    app_unit,
    cache_layers_by_variable,
    install_dir,
    port_of,
)
from holdfast.components.app.writable import folders_in_code
from holdfast.components.app.written import PAGE_CACHE
from holdfast.model import memory_budget, programs
from holdfast.model.component import Context
from holdfast.model.folders import shared_folder_paths
from holdfast.model.logs import SENSITIVE_PATH
from holdfast.model.parts import Effect, File, Package, Part, value_mark
from holdfast.model.recipe import release_directories
from holdfast.model.spec import Layer, Spec
from holdfast.model.templates import render

# Extensions that PHP sites take for granted, because hosting providers install them.
EXTENSIONS = tuple(
    f"php-{name}" for name in ("bcmath", "curl", "gd", "intl", "mbstring", "mysql", "pgsql", "sqlite3", "xml", "zip")
)
# Only Apache's binaries are installed, because its main package would bring its own service and configuration.
PACKAGES = ("apache2-bin", "media-types", "php-cli", "php-fpm", *EXTENSIONS)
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
# Arguments: the release's folder ($0), and the paths inside it that must not be symlinks.
_REFUSE_LINKS = """for path; do
    [ ! -L "$0/$path" ] || { echo "$path is a symbolic link in this release: files must name real folders"; exit 1; }
done"""


def php_command(layer: Layer) -> str:
    """Return the path of the script that runs a PHP site."""
    return f"/usr/local/lib/holdfast/{app_name(layer)}-php"


def php_parts(context: Context) -> Iterator[Part]:
    """Yield the settings of the web server and of PHP, and the program that runs both."""
    layer, options = context.layer, AppOptions.of(context.layer)
    if not options.php:
        return
    release = f"{install_dir(layer)}/current"
    # The option `php` names the document root. It is relative to the release; for a package it is absolute.
    root = posixpath.normpath(posixpath.join(release, options.php))
    # Apache runs no scripts in the folders listed in `uploads`. A staging copy may also write to its code, which must
    # still run. So the copy gets the list of the application that it was copied from, which `layer.owner` names.
    original_layer = context.spec.layers.get(layer.owner, layer)
    uploads = [
        mount_point
        for _, mount_point in php_mounts(context.spec, original_layer, f"{install_dir(original_layer)}/current")
    ]
    uploads += options.writable
    template_vars = {
        "name": app_name(layer),
        "folder": _config_folder(layer),
        "ping": DEFAULT_HEALTH_PATH,
        "run": SOCKET_DIR,
        "translated": HTACCESS_OUTPUT,
    }
    template_vars |= {"author": "nobody" if layer.owner else app_name(layer), "staged": layer.owner}
    apache_conf = render(
        __package__,
        "apache.conf.j2",
        address=context.host.address,
        port=port_of(layer),
        root=root,
        root_pattern=re.escape(root),
        uploads=uploads,
        mirrored=list(shared_folder_paths(context.spec, layer).values()) if context.spec.sites else [],
        modules=MODULES,
        sensitive_path=SENSITIVE_PATH,
        **template_vars,
    )
    yield _config_file(layer, "apache.conf", apache_conf)
    # The number of PHP processes for health checks. With the default health path, only the probe of the home page
    # runs PHP code, so one process is enough. A custom health path is requested four times a second, and needs more.
    checks = 1 if options.health == DEFAULT_HEALTH_PATH else 4
    yield _config_file(layer, "php-fpm.conf", render(__package__, "php-fpm.conf.j2", checks=checks, **template_vars))
    yield from _ini_parts(context)
    translator = f"{programs.LIBRARY}/{app_name(layer)}-htaccess"
    yield programs.launcher_file(translator, "app htaccess", unit=app_unit(layer))
    yield programs.code_digest_file(app_unit(layer), "app htaccess")
    template_vars["preload"] = (
        f"{_config_folder(layer)}/uploads.php" if shared_folder_paths(context.spec, layer) else ""
    )
    if template_vars["preload"]:
        yield _config_file(layer, "uploads.php", render(__package__, "uploads.php.j2"))
    template_vars["memory"] = f"{memory_budget.PROGRAM} {layer.name}"
    package_folders = folders_in_code(layer) if options.package else ()
    start_script = render(
        __package__,
        "php.sh.j2",
        root=root,
        uploads=uploads,
        in_package=package_folders,
        translator=translator,
        **template_vars,
    )
    yield File(php_command(layer), start_script, mode=0o755, unit=app_unit(layer), effect=Effect.RESTART)


def _ini_parts(context: Context) -> Iterator[Part]:
    """Yield PHP's ini file, and the extension that stores sessions in the cache if the site has a cache."""
    layer, body_max = context.layer, context.spec.edge.max_body_size.upper()
    handler, path = _session_storage(context)
    if path:
        yield Package(f"php-{handler}", app_unit(layer), masked=True)
    ini = render(__package__, "php.ini.j2", handler=handler, path=path or app_data_dir(layer), body_max=body_max)
    yield _config_file(layer, "php/holdfast.ini", ini)


def php_mounts(spec: Spec, layer: Layer, release: str) -> tuple[tuple[str, str], ...]:
    """Return a PHP site's data folders, each with its mount point in the release or package."""
    options = AppOptions.of(layer)
    code_root = options.php if options.package else release
    shared_folders = shared_folder_paths(spec, layer)
    return tuple(
        (shared_folders.get(folder, f"{app_data_dir(layer)}/{folder}"), f"{code_root}/{folder}")
        for folder in folders_in_code(layer)
    )


def mount_point_check(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the command that fails if a mount point's path in the release has a symlink, or () without mounts.

    A build may have created such a link, and systemd would mount the site's files at the link's target. systemd does
    so before every command of the unit, even those that run as root, so a check inside the unit would come too late.
    """
    source = spec.sources.get(layer.name)
    paths = [mount_point.removeprefix("/").split("/") for _, mount_point in php_mounts(spec, layer, "")]
    if source is None or not paths:
        return ()
    prefixes = sorted({"/".join(path[: depth + 1]) for path in paths for depth in range(len(path))})
    return ("sh", "-c", _REFUSE_LINKS, release_directories(install_dir(layer), source.digest)[0], *prefixes)


def purge_cache_command(layer: Layer) -> tuple[str, ...]:
    """Return the command that deletes the pages in WordPress's page cache, or () if there is no such cache.

    Plugins also keep rules, scripts and fonts there, and an empty index.html that prevents directory listings. The
    command does not delete those files.
    """
    folders = [
        f"{app_data_dir(layer)}/{folder}/" for folder in AppOptions.of(layer).files if folder.endswith(PAGE_CACHE)
    ]
    pages = ("-type", "f", "(", "-name", "*.html*", "-o", "-name", "*wp-cache-*", ")", "!", "-empty")
    return ("find", *folders, "-ignore_readdir_race", *pages, "-delete") if folders else ()


def _config_file(layer: Layer, name: str, text: str) -> File:
    """Return a configuration file that only the application's user may read. PHP's ini file may hold a password."""
    path, group = f"{_config_folder(layer)}/{name}", app_name(layer)
    return File(path, text, group=group, mode=0o640, unit=app_unit(layer), effect=Effect.RESTART, sensitive=True)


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
