"""Work out the stores of a cluster that has no record yet, because a version before 2.1 applied it last.

Its layout says which layers ran where, and its history has a digest of each option. Where an edit may have moved
data, the result has a store in an unknown place, so that the plan is refused. The unchanged file always passes.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from holdfast.config.spec import ApplicationOptions, Layer
from holdfast.core.contract.hooks.stores import CACHE, DATABASE, FOLDER, Store
from holdfast.core.design.design import Design
from holdfast.core.design.layout import Layout
from holdfast.core.plan.overview import digest_option, digest_options
from holdfast.core.stores.comparison import stores_of
from holdfast.state.history import read_applied_name, read_applied_options

_UNKNOWN_PLACE = "its former place (unknown until the previous file is applied with this version)"


def infer_stores(file: Path, design: Design, layout: Layout) -> tuple[Store, ...]:
    """Return the stores that the last apply probably left."""
    old_options, new_options = read_applied_options(file), digest_options(design.spec)
    has_lost_server = bool(layout.copies.keys() - design.components.keys())
    is_renamed = read_applied_name(file) not in ("", design.spec.name)
    removed_layers = sorted(layout.layers.keys() - design.spec.layers.keys())
    stores = [Store(name, kind, _UNKNOWN_PLACE) for name in removed_layers for kind in (DATABASE, CACHE, FOLDER)]
    for store in (store for store in stores_of(design) if store.application in layout.layers):
        layer = design.spec.layers[store.application]
        is_new_server = bool(store.server) and store.server not in layout.members
        before, after = (_options_of(layer, options) for options in (old_options, new_options))
        is_edited = bool(before) and any(_find_edits(store, layer, before, after, is_new_server))
        may_replace_server = has_lost_server and (is_new_server or store.is_local)
        if is_edited or may_replace_server or (is_renamed and store.kind == DATABASE):
            stores.append(Store(store.application, store.kind, _UNKNOWN_PLACE))
        elif store.is_local or (store.own_path and is_new_server):
            hosts = tuple(host for host in layout.hosts if host.name in layout.layers[layer.name])
            stores.append(replace(store, place=store.own_path, server="", hosts=hosts, is_split=len(hosts) > 1))
        elif not is_new_server:
            stores.append(store)
    return tuple(stores)


def _options_of(layer: Layer, digests: Mapping[str, str]) -> dict[str, str]:
    prefix = f"layers.{layer.name}."
    return {path.removeprefix(prefix): digest for path, digest in digests.items() if path.startswith(prefix)}


def _find_edits(
    store: Store, layer: Layer, before: Mapping[str, str], after: Mapping[str, str], is_new_server: bool
) -> Iterator[str]:
    """Yield the options that choose a store, and that were edited in a way which may have moved it."""
    edited = {option for option in {*before, *after} if before.get(option) != after.get(option)}
    if store.kind == FOLDER:
        yield from (option for option in edited if option.startswith("volumes.") and option in before)
        names = ApplicationOptions.of(layer).files
        # Entries that were appended move nothing.
        if before.get("files") not in (None, *(digest_option(names[:count]) for count in range(len(names) + 1))):
            yield "files"
    elif store.kind in (DATABASE, CACHE):
        # The option has the name of the kind. Naming the layer that was in use anyway moves nothing.
        if store.kind in edited and (is_new_server or (store.kind in before and store.kind in after)):
            yield store.kind
        if store.kind == DATABASE:
            yield from edited & {"environment.DATABASE_URL", "environment.DB_NAME"}
    elif store.kind in edited and store.kind in before:
        yield store.kind
