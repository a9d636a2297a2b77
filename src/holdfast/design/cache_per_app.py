"""Give each application its own cache, even though the cluster file has a single cache layer.

An application fully trusts its cache, which holds sessions and objects that run code when they are read. No access
control list can separate the applications' keys and still allow what frameworks need (listing all keys, flushing the
cache), so each application gets its own servers.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from holdfast.model.spec import Layer, ShardedOptions, SiteOptions


def split_caches(layers: Mapping[str, Layer]) -> dict[str, Layer]:
    """Return the layers with a cache for each application that uses one, sorted by name.

    The cache of the layer ``app`` keeps the original name; the others get a suffix, as in ``cache.news``. Adding or
    removing an application therefore never changes another one's cache.
    """
    split = (part for layer in layers.values() for part in _split_layer(layer, layers))
    return {part.name: part for part in sorted(split, key=lambda part: part.name)}


def _split_layer(layer: Layer, layers: Mapping[str, Layer]) -> Iterator[Layer]:
    users = [] if layer.kind != "cache" or isinstance(layer.options, ShardedOptions) else _find_users(layer, layers)
    if not users:
        yield layer
    for user in users:
        yield replace(layer, name=layer.name if user == "app" else f"{layer.name}.{user}", owner=user)


def _find_users(cache: Layer, layers: Mapping[str, Layer]) -> list[str]:
    return [
        name
        for name, layer in layers.items()
        if isinstance(layer.options, SiteOptions) and layer.options.uses(cache.name)
    ]
