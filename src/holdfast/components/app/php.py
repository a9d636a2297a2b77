"""A PHP site: Apache in front of PHP's own process manager, and sessions that every host knows.

Apache, because such sites come with `.htaccess` files, and no other web server reads them.
"""

import posixpath
import re
from collections.abc import Iterator

from holdfast.components.app.environment import AUTHORITY, cache
from holdfast.components.app.spec import HEALTH, AppOptions, caches, called, home, port_of, state, unit
from holdfast.components.app.writable import in_code
from holdfast.components.app.written import PAGE_CACHE
from holdfast.model import memory_budget, programs
from holdfast.model.component import Context
from holdfast.model.folders import shared
from holdfast.model.logs import SENSITIVE_PATH
from holdfast.model.parts import Effect, File, Package, Part, value
from holdfast.model.recipe import places
from holdfast.model.spec import Layer, Spec
from holdfast.model.templates import program, render

# What PHP sites suppose to be there, because those who host them have it.
EXTENSIONS = tuple(
    f"php-{name}" for name in ("bcmath", "curl", "gd", "intl", "mbstring", "mysql", "pgsql", "sqlite3", "xml", "zip")
)
# Of Apache only the program: its package would bring a service and settings of its own.
PACKAGES = ("apache2-bin", "media-types", "php-cli", "php-fpm", *EXTENSIONS)
# Sockets of the web server and of PHP. Each site sees a folder of its own there.
RUN = "/run/holdfast-php"
# What `.htaccess` files of common applications use. Compression is left to the edge.
MODULES = (
    *("mpm_event", "authz_core", "authz_host", "authz_user", "authz_groupfile", "access_compat"),
    *("authn_core", "authn_file", "auth_basic", "auth_digest"),
    *("alias", "dir", "env", "expires", "ext_filter", "headers", "macro", "mime", "negotiation", "rewrite"),
    *("setenvif", "remoteip", "proxy", "proxy_fcgi"),
)
# What is made of `.htaccess` files at each start.
TRANSLATED = f"{RUN}/htaccess"
_NO_LINKS = """for path; do
    [ ! -L "$0/$path" ] || { echo "$path is a symbolic link in this release: files must name real folders"; exit 1; }
done"""


def php_command(layer: Layer) -> str:
    """Return what runs a PHP site."""
    return f"/usr/local/lib/holdfast/{called(layer)}-php"


def php_parts(context: Context) -> Iterator[Part]:
    """Yield the settings of the web server and of PHP, and the program that runs both."""
    layer, options = context.layer, AppOptions.of(context.layer)
    if not options.php:
        return
    release, entry = f"{home(layer)}/current", context.spec.entry
    # The way from a release; a package has a path of its own.
    root = posixpath.normpath(posixpath.join(release, options.php))
    # A staging copy runs what it has written itself, except in the folders of its original.
    original = context.spec.layers.get(layer.owner, layer)
    uploads = [seen for _, seen in mounts(context.spec, original, f"{home(original)}/current")]
    uploads += options.writable
    words = {"name": called(layer), "folder": _folder(layer), "ping": HEALTH, "run": RUN, "translated": TRANSLATED}
    words |= {"author": "nobody" if layer.owner else called(layer), "staged": layer.owner}
    server = render(
        __package__,
        "apache.conf.j2",
        address=context.host.address,
        port=port_of(layer),
        root=root,
        root_pattern=re.escape(root),
        uploads=uploads,
        mirrored=list(shared(context.spec, layer).values()) if context.spec.sites else [],
        modules=MODULES,
        sensitive_path=SENSITIVE_PATH,
        **words,
    )
    yield _setting(layer, "apache.conf", server)
    # One for the first page, which may migrate. A health path of the site's own is asked four times a second.
    checks = 1 if options.health == HEALTH else 4
    yield _setting(layer, "php-fpm.conf", render(__package__, "php-fpm.conf.j2", checks=checks, **words))
    handler, path = _sessions(context)
    if path:
        yield Package(f"php-{handler}", unit(layer), masked=True)
    ini = render(
        __package__, "php.ini.j2", handler=handler, path=path or state(layer), body_max=entry.max_body_size.upper()
    )
    yield _setting(layer, "php/holdfast.ini", ini)
    translator = f"{programs.LIBRARY}/{called(layer)}-htaccess"
    yield from programs.shared("holdfast.model.htaccess")
    yield File(translator, program(__package__, "htaccess"), mode=0o755, unit=unit(layer), effect=Effect.RESTART)
    words["preload"] = f"{_folder(layer)}/uploads.php" if shared(context.spec, layer) else ""
    if words["preload"]:
        yield _setting(layer, "uploads.php", render(__package__, "uploads.php.j2"))
    words["memory"] = f"{memory_budget.PROGRAM} {layer.name}"
    in_package = in_code(layer) if options.package else ()
    start = render(
        __package__, "php.sh.j2", root=root, uploads=uploads, in_package=in_package, translator=translator, **words
    )
    yield File(php_command(layer), start, mode=0o755, unit=unit(layer), effect=Effect.RESTART)


def mounts(spec: Spec, layer: Layer, release: str) -> tuple[tuple[str, str], ...]:
    """Return the folders with files of a PHP site's own, and where in its release, or package, it finds each."""
    options = AppOptions.of(layer)
    whole = options.php if options.package else release
    everywhere = shared(spec, layer)
    return tuple((everywhere.get(each, f"{state(layer)}/{each}"), f"{whole}/{each}") for each in in_code(layer))


def mount_point_check(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the command that refuses a release with a link on the way to a mounted folder; () without any.

    A build may have made that link. systemd would mount the site's files where it leads, also for root's commands,
    so a check in the unit would come too late.
    """
    source = spec.sources.get(layer.name)
    ways = [seen.removeprefix("/").split("/") for _, seen in mounts(spec, layer, "")]
    if source is None or not ways:
        return ()
    steps = sorted({"/".join(way[: depth + 1]) for way in ways for depth in range(len(way))})
    return ("sh", "-c", _NO_LINKS, places(home(layer), source.digest)[0], *steps)


def purge_cache(layer: Layer) -> tuple[str, ...]:
    """Return the command that deletes the pages in WordPress's page cache; () without one.

    Plugins also keep rules, scripts and fonts there, and an empty index.html against listings. Those stay.
    """
    folders = [f"{state(layer)}/{each}/" for each in AppOptions.of(layer).files if each.endswith(PAGE_CACHE)]
    pages = ("-type", "f", "(", "-name", "*.html*", "-o", "-name", "*wp-cache-*", ")", "!", "-empty")
    return ("find", *folders, "-ignore_readdir_race", *pages, "-delete") if folders else ()


def _setting(layer: Layer, name: str, text: str) -> File:
    """Return a file that the application's own user reads, and nobody else: there is a password in one."""
    path, group = f"{_folder(layer)}/{name}", called(layer)
    return File(path, text, group=group, mode=0o640, unit=unit(layer), effect=Effect.RESTART, sensitive=True)


def _folder(layer: Layer) -> str:
    return f"/etc/{called(layer)}"


def _sessions(context: Context) -> tuple[str, str]:
    """Return by which extension of PHP sessions are kept in the cache, and where; "" without a cache."""
    found = caches(context.spec, context.layer)
    if not found:
        return "files", ""
    terms, port = cache(context, found["CACHE_URL"])
    words = f"auth[]={terms.user}&auth[]={value(terms.secret)}&stream[cafile]={AUTHORITY}"
    path = f"tls://127.0.0.1:{port}?{words}&prefix={called(context.layer)}:"
    # The extension is called like the protocol, whose name has one more letter for TLS.
    return terms.scheme.removesuffix("s"), path
