"""Which layer of an engine has the engine's standard paths, users and ports.

Several layers may use the same engine. The layer that was set up *first* has the standard paths, users and ports,
whatever its name is, and keeps them when other layers are added or removed. The other layers derive theirs from their
names. A cluster file does not tell which layer came first, so the vault records it.
"""

from collections.abc import Callable, Iterator, Mapping
from zlib import crc32

from holdfast.common.grouping import group_by_key
from holdfast.config.spec import Layer, Options, Spec

# The vault key with this prefix and an engine's name holds the name of the engine's first layer.
FIRST_LAYER_PREFIX = "vault/first-layer/"
# The same key with this suffix exists once the engine has had a second layer. Until then, the engine's only layer may
# be renamed without losing its data.
_FIXED_SUFFIX = "/fixed"
# The names of database layers are hashed into this many slots. `holdfast check` refuses two names in the same slot.
_PORT_SLOTS = 200


class FirstLayerOptions(Options):
    """Base for engines whose first layer has the standard paths, users and ports."""


def distinguishing_name(spec: Spec, layer: Layer) -> str:
    """Return the name that a layer's paths, users and units contain; "" for the first layer of its engine."""
    return "" if layer.name == _first_layer_name(spec, layer) else layer.name


def port_slot(layer: Layer) -> int:
    """Return a number from 0 to 200 that no other database layer has."""
    return port_slot_of(layer.name)


def port_slot_of(name: str) -> int:
    """Return the `port_slot` of a database layer with this name."""
    return _PORT_SLOTS if name == "database" else crc32(name.encode()) % _PORT_SLOTS


def find_first_layers(spec: Spec, vault: Mapping[str, str], detect: Callable[[list[Layer]], str]) -> dict[str, str]:
    """Return the first layer's name by engine, for `Spec.first_layers`.

    ``detect`` picks the first of an engine's layers if the vault does not record it, or returns "".
    """
    first_layers = {}
    for engine, layers in group_by_key((layer.engine, layer) for layer in _eligible_layers(spec)).items():
        key = f"{FIRST_LAYER_PREFIX}{engine}"
        if len(layers) > 1 or key + _FIXED_SUFFIX in vault:
            first_layers[engine] = vault.get(key) or detect(layers) or layers[0].kind
    return first_layers


def first_layer_records(spec: Spec) -> Iterator[tuple[str, str]]:
    """Yield the names and values that the vault must keep for `find_first_layers`."""
    for layer in _eligible_layers(spec):
        key = f"{FIRST_LAYER_PREFIX}{layer.engine}"
        yield key, _first_layer_name(spec, layer)
        if distinguishing_name(spec, layer):
            yield key + _FIXED_SUFFIX, "yes"


def _eligible_layers(spec: Spec) -> list[Layer]:
    return [layer for layer in spec.layers.values() if isinstance(layer.options, FirstLayerOptions)]


def _first_layer_name(spec: Spec, layer: Layer) -> str:
    """Return the name of the first layer of the engine that ``layer`` uses.

    If several layers are set up at once, the one that is named after its kind, such as "database", counts as first.
    """
    has_others = any(other.engine == layer.engine and other.name != layer.name for other in _eligible_layers(spec))
    return spec.first_layers.get(layer.engine, layer.kind if has_others else layer.name)
