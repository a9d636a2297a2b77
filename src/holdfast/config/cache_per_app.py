"""Give each application its own cache, even though the cluster file has a single cache layer.

Whoever can write to a cache can take over the application that reads it, because the cache holds sessions and
serialized objects, and deserializing an object can run code. An access control list cannot separate the applications'
keys, because frameworks need to list all keys and to flush the cache. Each application therefore gets cache server
processes of its own.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from holdfast.config.spec import ApplicationOptions, Layer, ShardedOptions


def split_caches(layers: Mapping[str, Layer]) -> dict[str, Layer]:
    """Return the layers with a cache for each application that uses one, sorted by name.

    The cache of the application named ``app`` keeps the name of the cache layer. Every other cache gets the name of
    its application as a suffix, as in ``cache.news``. Adding or removing an application therefore never renames the
    cache of another application.
    """
    new_layers = (new_layer for layer in layers.values() for new_layer in _split_layer(layer, layers))
    return {layer.name: layer for layer in sorted(new_layers, key=lambda layer: layer.name)}


def layers_as_written(layers: Mapping[str, Layer]) -> dict[str, Layer]:
    """Return the layers by their names in the cluster file. A split cache appears only once."""
    return {layer.name_in_file: layer for layer in layers.values()}


def _split_layer(layer: Layer, layers: Mapping[str, Layer]) -> Iterator[Layer]:
    is_splittable = layer.kind == "cache" and not isinstance(layer.options, ShardedOptions)
    applications = _find_applications_using(layer, layers) if is_splittable else []
    if not applications:
        yield layer
    for application in applications:
        name = layer.name if application == "app" else f"{layer.name}.{application}"
        yield replace(layer, name=name, owner=application)


def _find_applications_using(cache: Layer, layers: Mapping[str, Layer]) -> list[str]:
    return [
        name
        for name, layer in layers.items()
        if isinstance(layer.options, ApplicationOptions) and layer.options.uses_cache(cache.name)
    ]
