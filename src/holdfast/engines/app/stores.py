"""The places in which an application keeps its data."""

import posixpath
import re
from collections.abc import Iterator
from functools import partial

from holdfast.config.options.folders import shared_folder_paths, volume_folders
from holdfast.config.spec import Layer
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.stores import CACHE, DATABASE, FOLDER, Store
from holdfast.core.contract.kinds import CacheShardTerms, CacheTerms, SharedFolderTerms
from holdfast.core.contract.sql import SqlTerms
from holdfast.engines.app.environment import REFERENCE, operator_variable_names, rewritten_database_url
from holdfast.engines.app.spec import (
    AppOptions,
    app_data_dir,
    cache_layers_by_variable,
    local_data_folders,
    local_volume_folders,
)
from holdfast.engines.app.stray_data import find_data_paths, is_inside, kept_paths, named_paths


def stores(context: Context) -> Iterator[Store]:
    """Yield an application's database, caches and folders, and the variables that choose among them."""
    layer, options = context.layer, AppOptions.of(context.layer)
    routes = tuple(f"{domain}{options.path}" for domain in options.domains or (() if options.clients else ("*",)))
    store = partial(Store, layer.name, code=_name_code(layer), routes=routes)
    if _has_outside_database(context):
        yield store(DATABASE, "DATABASE_URL")
    elif databases := context.bindings_of(SqlTerms):
        name = _chosen_database_name(options) or databases[0].need.account
        yield store(DATABASE, name, server=databases[0].server.component)
    caches = {binding.need.layer: binding.server.component for binding in context.bindings_of(CacheTerms)}
    for server in caches.values():
        yield store(CACHE, "", server=server)
    if first_cache := cache_layers_by_variable(context.spec, layer).get("CACHE_URL"):
        yield store("environment.CACHE_URL", "", server=caches[first_cache])
    for server in sorted({binding.server.component for binding in context.bindings_of(CacheShardTerms)}):
        yield store(CACHE, server, server=server)
    for folder in (*local_data_folders(context.spec, layer), *local_volume_folders(context.spec, layer)):
        yield store(FOLDER, folder, own_path=folder)
    for name, folder in shared_folder_paths(context.spec, layer).items():
        # A host's files move into a folder that becomes shared, but not into such a volume.
        own_path = "" if name in volume_folders(context.spec, layer) else f"{app_data_dir(layer)}/{name}"
        server = context.bindings_of(SharedFolderTerms)[0].server.component
        yield store(FOLDER, folder, server=server, own_path=own_path)
    for variable, path in find_data_paths(layer).items():
        is_unnamed = path.startswith(f"{app_data_dir(layer)}/") and not is_inside(path, named_paths(layer))
        if is_unnamed or is_inside(path, kept_paths(layer)):
            yield store(f"environment.{variable}", path)
        if is_unnamed:
            yield store(FOLDER, path, own_path=path)


def _name_code(layer: Layer) -> str:
    """Return the source, package or image of an application, without the image's version."""
    options = AppOptions.of(layer)
    if options.source:
        return posixpath.normpath(options.source)
    return options.package or re.sub(r"(:[^/@]*)?(@.*)?$", "", options.image, count=1)


def _has_outside_database(context: Context) -> bool:
    names = (*AppOptions.of(context.layer).environment, *operator_variable_names(context))
    return "DATABASE_URL" in names and not rewritten_database_url(context)


def _chosen_database_name(options: AppOptions) -> str:
    """Return the name that ``environment`` puts in place of the application's own database; "" if there is none."""
    in_url = re.search(r"://[^/]*/([^/?;]+)", options.environment.get("DATABASE_URL", ""))
    names = (in_url[1] if in_url else "", options.environment.get("DB_NAME", ""))
    return next((name for name in names if name and not REFERENCE.search(name)), "")
