"""What applications must not share: of a cache each one has its own, whatever the file has as one layer.

A cache is what an application trusts most: sessions are in it, and objects that run when they are read. No list of
rights tells keys of one application from those of another and leaves it what frameworks do (list all keys, empty the
cache), so each gets servers of its own.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from holdfast.model.spec import Layer, ShardedOptions, SiteOptions


def split_caches(layers: Mapping[str, Layer]) -> dict[str, Layer]:
    """Return the layers with a cache for each application that uses one, sorted by name.

    That of the layer ``app`` keeps the cache's name, those of others have theirs after it: ``cache.news``. So no
    application that comes or goes changes what others have.
    """
    found = (each for layer in layers.values() for each in _parts(layer, layers))
    return {each.name: each for each in sorted(found, key=lambda each: each.name)}


def _parts(layer: Layer, layers: Mapping[str, Layer]) -> Iterator[Layer]:
    users = [] if layer.kind != "cache" or isinstance(layer.options, ShardedOptions) else _users(layer, layers)
    if not users:
        yield layer
    for user in users:
        yield replace(layer, name=layer.name if user == "app" else f"{layer.name}.{user}", owner=user)


def _users(cache: Layer, layers: Mapping[str, Layer]) -> list[str]:
    return [
        name
        for name, layer in layers.items()
        if isinstance(layer.options, SiteOptions) and layer.options.uses(cache.name)
    ]
