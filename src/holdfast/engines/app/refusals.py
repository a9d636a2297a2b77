"""Find setups that would lose an application's data or logins, although the cluster file does not choose that."""

import posixpath
import re
from collections.abc import Iterator
from dataclasses import replace

from holdfast.config.fields import quote_input
from holdfast.config.options.volumes import SHARED_SQLITE_REMEDY
from holdfast.config.sources.tree import Tree
from holdfast.config.spec import Layer, Problem, ShardedOptions, Spec
from holdfast.engines.app.installer import check_installer
from holdfast.engines.app.php_syntax import find_calls
from holdfast.engines.app.pooled_drivers import AppSoftware, find_driver_doubt
from holdfast.engines.app.shared_folders import find_sqlite_variable
from holdfast.engines.app.spec import AppOptions, app_data_dir, cache_layers_by_variable
from holdfast.engines.app.stray_data import allows_local_sessions, check_data_paths, find_data_paths, is_inside
from holdfast.engines.app.stray_rules import is_session
from holdfast.engines.app.volumes import sharing_remedy
from holdfast.engines.app.writable import folders_in_code

_LOCAL_SESSIONS = re.compile(
    r"(?i)(\w*_)?SESSION_+(BACKEND|DRIVER|ENGINE|HANDLER|PROVIDER|STORAGE|STORE|TYPE)=(.*\.)?(files?|filesystem|memory)"
)


def refusals(spec: Spec, layer: Layer, tree: Tree) -> Iterator[Problem]:
    """Yield the reasons not to deploy an application whose source has the files in ``tree``."""
    yield from _check_unshared_folders(spec, layer)
    yield from check_data_paths(spec, layer)
    yield from _check_session_variables(spec, layer)
    yield from _check_sessions(spec, layer, tree)
    yield from _check_sqlite(spec, layer, tree)
    yield from _check_pooled_driver(spec, layer, tree)
    yield from check_installer(spec, layer, tree)


def _check_unshared_folders(spec: Spec, layer: Layer) -> Iterator[Problem]:
    options = AppOptions.of(layer)
    unshared = [folder for folder in options.files if folder not in options.shared_files(spec)]
    undecided = [folder for folder in unshared if folder not in options.local]
    if len(layer.hosts) < 2 or not undecided:
        return
    if options.image:
        remedy = "list the upload folders under `volumes` as `shared`"
    elif undecided == ["."]:
        remedy = "`.` is never shared, so name the folders to share"
    else:
        remedy = f"to share them, {sharing_remedy(spec)}"
    message = f"files that one host writes to `{'`, `'.join(undecided)}` would be missing on the others"
    hint = f"{remedy}; or if each host is meant to have its own, write `local: [{', '.join(unshared)}]`"
    yield Problem(("layers", layer.name, "files"), message, hint)


def _check_session_variables(spec: Spec, layer: Layer) -> Iterator[Problem]:
    if allows_local_sessions(layer):
        return
    for name, text in AppOptions.of(layer).environment.items():
        if _LOCAL_SESSIONS.fullmatch(f"{name}={text}") and (text == "memory" or not _shares_sessions(spec, layer)):
            message = f"with {name}={text}, sessions stay on one server, so visitors would lose their login or cart"
            hint = (
                "keep them in the database or the cache; or if the site can lose them, write `local_sessions: true`"
            )
            yield Problem(("layers", layer.name, "environment", name), message, hint)


def _shares_sessions(spec: Spec, layer: Layer) -> bool:
    """Return whether a shared folder is known to hold an application's session files."""
    shared = [posixpath.join(app_data_dir(layer), name) for name in AppOptions.of(layer).shared_files(spec)]
    paths = [path for name, path in find_data_paths(layer).items() if is_session(name)]
    if any(is_inside(path, shared) for path in paths):
        return True
    # Laravel's folder lies in its code, which a container may have anywhere.
    laravel_folders = ("/storage", "/storage/framework")
    return any(is_session(posixpath.basename(folder)) or folder.endswith(laravel_folders) for folder in shared)


def _check_sessions(spec: Spec, layer: Layer, tree: Tree) -> Iterator[Problem]:
    options, caches = AppOptions.of(layer), spec.of_kind("cache")
    if not options.php or options.local_sessions or len(layer.hosts) < 2 or cache_layers_by_variable(spec, layer):
        return
    if not _uses_sessions(options, tree):
        return
    steps = [f"remove `cache: {options.cache}`"] if options.cache else []
    if not caches:
        steps.append("add `cache: {}` under `layers`")
    elif all(isinstance(cache.options, ShardedOptions) for cache in caches):
        steps.append("add `sessions: {kind: cache}` under `layers`, as a sharded cache does not keep sessions")
    message = "PHP's sessions would stay on one server, so visitors would lose their login or cart"
    hint = f"{', and '.join(steps)}; or if the site does not need them, write `local_sessions: true`"
    yield Problem(("layers", layer.name, "php"), message, hint)


def _uses_sessions(options: AppOptions, tree: Tree) -> bool:
    """Return whether a PHP site starts sessions, or has code that is not in ``tree`` and may do so."""
    if "SESSION_DRIVER" in options.environment:
        # Laravel keeps sessions in its own way. Its libraries could start PHP's sessions, but do not.
        own_names = tuple(name for name in tree.names if "vendor" not in name.split("/"))
        return starts_sessions(replace(tree, names=own_names))
    file_names = {posixpath.basename(name) for name in tree.names}
    # WordPress keeps logins in cookies, but a plugin may start sessions.
    is_wordpress = options.package == "wordpress" or not file_names.isdisjoint(("wp-config.php", "wp-load.php"))
    # A framework starts sessions in its own code, which the build fetches. A missing source tells nothing.
    has_other_code = options.package or (tree.names and (options.build or "composer.json" in tree.names))
    return bool(has_other_code and not is_wordpress) or starts_sessions(tree)


def starts_sessions(tree: Tree) -> bool:
    """Return whether the code or the settings in ``tree`` start PHP's sessions."""
    scripts = (tree.read(name) for name in tree.names if name.endswith((".php", ".inc", ".phtml")))
    settings = (tree.read(name) for name in tree.names if name.endswith((".user.ini", ".htaccess")))
    has_call = any(any(find_calls(text, "(?i)session_start")) for text in scripts)
    return has_call or any(re.search(r"(?i)session\.auto_start[\s=]+(1|on)", text) for text in settings)


def _check_sqlite(spec: Spec, layer: Layer, tree: Tree) -> Iterator[Problem]:
    options = AppOptions.of(layer)
    if options.allow_shared_sqlite:
        return
    message = "a shared folder would damage the SQLite database {}"
    shared_folders = options.shared_files(spec)
    if variable := find_sqlite_variable(options.environment, options.kept_folders, shared_folders):
        location = ("layers", layer.name, "environment", variable)
        yield Problem(location, message.format(f"that {variable} selects"), SHARED_SQLITE_REMEDY)
    # Only these folders start with the files of the source.
    prefixes = tuple(f"{folder}/" for folder in folders_in_code(layer) if folder in shared_folders)
    candidates = (name for name in tree.names if name.startswith(prefixes))
    if database := next((name for name in candidates if tree.read(name).startswith("SQLite format 3\0")), ""):
        yield Problem(("layers", layer.name, "files"), message.format(quote_input(database)), SHARED_SQLITE_REMEDY)


def _check_pooled_driver(spec: Spec, layer: Layer, tree: Tree) -> Iterator[Problem]:
    options = AppOptions.of(layer)
    if options.pooled_driver_checked or not any(map(options.is_pooled, spec.of_kind("database"))):
        return
    if options.package or (options.image and not options.has_dockerfile):
        doubt = "its code is not in a source folder"
    elif not tree.names:
        # This computer lacks the folder of a release that is live already.
        return
    else:
        software = AppSoftware(tree, options.packages, options.requirements, options.image, bool(options.php))
        doubt = find_driver_doubt(software)
    if doubt:
        message = f"behind a pooler, some drivers run one request's values in another's statement, and {doubt}"
        hint = (
            "remove this option; or check the driver as docs/how-to/pooling.md says, and write "
            "`pooled_driver_checked: true`"
        )
        yield Problem(("layers", layer.name, "database_pooling"), message, hint)
