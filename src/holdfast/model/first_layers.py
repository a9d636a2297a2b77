"""Which layer of an engine has the engine's standard paths, users and ports.

Some engines used to allow only one layer, which had the standard ones whatever its name was. That *first* layer keeps
them when others come and go, and theirs are derived from their names. A cluster file does not tell which layer came
first, so the vault records it.
"""

from collections.abc import Collection, Iterator, Mapping

from holdfast.model.grouping import group_by_key
from holdfast.model.spec import Layer, Options, Spec

# PREFIX + ENGINE holds the first layer's name. PREFIX + ENGINE + _FIXED exists once the engine has had another layer.
# Until then its only layer may be renamed, and keeps its data.
FIRST_LAYER_PREFIX, _FIXED = "vault/first-layer/", "/fixed"
# `check` refuses database layers whose names have the same hash below this number.
_PORT_SLOTS = 200


class FirstLayerOptions(Options):
    """Base for engines whose first layer has the standard paths, users and ports."""


def distinguishing_name(spec: Spec, layer: Layer) -> str:
    """Return the name that a layer's paths, users and units contain; "" for the first layer of its engine."""
    return "" if layer.name == _first_layer_name(spec, layer) else layer.name


def port_slot(layer: Layer) -> int:
    """Return a number from 0 to 200 that no other database layer has."""
    return _PORT_SLOTS if layer.name == layer.kind else layer.name_hash(_PORT_SLOTS)


def find_first_layers(spec: Spec, vault: Mapping[str, str], applied_members: Collection[str]) -> dict[str, str]:
    """Return the first layer's name by engine, for `Spec.first_layers`.

    A vault of version 1.0.0 has no record. The first layer is then the one among ``applied_members``, the names of
    the members of the last apply.
    """
    first_layers = {}
    for engine, layers in group_by_key((layer.engine, layer) for layer in _layers(spec)).items():
        key = f"{FIRST_LAYER_PREFIX}{engine}"
        if len(layers) > 1 or key + _FIXED in vault:
            # A layer with secrets under its own name has run on another engine until now.
            applied_names = (
                layer.name
                for layer in layers
                if layer.name in applied_members
                and not any(name.startswith(f"{layer.kind}-{layer.name}/") for name in vault)
            )
            first_layers[engine] = vault.get(key) or next(applied_names, layers[0].kind)
    return first_layers


def first_layer_records(spec: Spec) -> Iterator[tuple[str, str]]:
    """Yield the names and values that the vault must keep for `find_first_layers`."""
    for layer in _layers(spec):
        key = f"{FIRST_LAYER_PREFIX}{layer.engine}"
        yield key, _first_layer_name(spec, layer)
        if distinguishing_name(spec, layer):
            yield key + _FIXED, "yes"


def _layers(spec: Spec) -> list[Layer]:
    return [layer for layer in spec.layers.values() if isinstance(layer.options, FirstLayerOptions)]


def _first_layer_name(spec: Spec, layer: Layer) -> str:
    """Return the first layer of a layer's engine. If several begin together, it is the one named after its kind."""
    has_others = any(other.engine == layer.engine and other.name != layer.name for other in _layers(spec))
    return spec.first_layers.get(layer.engine, layer.kind if has_others else layer.name)
