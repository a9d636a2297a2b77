"""The default ports of applications and caches, of which a cluster may have many.

A layer's ports are derived from its name. If that would give a new layer the port of another one, all its ports are
*shifted* by a small number. The vault records the shift, so a layer that has been applied keeps its ports.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from types import MappingProxyType

from holdfast.config.spec import Layer, Spec

FIRST_APP_PORT = 8100
# The size of each range in which a layer has a port, or a pair of ports.
APP_SLOTS, APP_TLS_SLOTS, APP_ROUTE_SLOTS, STAGING_SLOTS = 900, 2200, 4000, 500
# With the size of another range, so that the shifts of applied layers fit this one too.
POOLER_SLOTS = STAGING_SLOTS
CACHE_SLOTS, CACHE_ROUTE_SLOTS = 5000, 6000
_RANGES = {
    "app": (APP_SLOTS, APP_TLS_SLOTS, APP_ROUTE_SLOTS, STAGING_SLOTS),
    "cache": (CACHE_SLOTS, CACHE_ROUTE_SLOTS),
}
_SHIFT_PREFIX = "vault/port-shift/"


def find_applied_shifts(vault: Mapping[str, str], applied_layers: Collection[str]) -> dict[str, int]:
    """Return the shift of each layer that has been applied."""
    return {name: int(vault.get(_SHIFT_PREFIX + name, 0)) for name in applied_layers}


def shift_records(spec: Spec, vault: Mapping[str, str]) -> dict[str, str]:
    """Return the names and values that the vault must keep for `find_applied_shifts`."""
    shifts = {_SHIFT_PREFIX + name: layer.port_shift for name, layer in spec.layers.items()}
    return {key: str(shift) for key, shift in shifts.items() if shift or key in vault}


def with_free_ports(spec: Spec, applied_shifts: Mapping[str, int]) -> Spec:
    """Return the spec in which applied layers have their shifts, and each new one the smallest that is free."""
    layers = {
        name: replace(layer, port_shift=applied_shifts.get(name, 0)) if layer.kind in _RANGES else layer
        for name, layer in spec.layers.items()
    }
    taken = {slot for name, layer in layers.items() if name in applied_shifts for slot in _list_slots(layer)}
    taken |= {(APP_SLOTS, layer.options.chosen_port - FIRST_APP_PORT) for layer in layers.values()}
    # Layers with standard ports come first. They never need a shift.
    for name in sorted(layers.keys() - applied_shifts.keys(), key=lambda name: (name != layers[name].kind, name)):
        candidates = (replace(layers[name], port_shift=shift) for shift in range(STAGING_SLOTS))
        layers[name] = next((layer for layer in candidates if taken.isdisjoint(_list_slots(layer))), layers[name])
        taken.update(_list_slots(layers[name]))
    return replace(spec, layers=MappingProxyType(layers))


def _list_slots(layer: Layer) -> Iterator[tuple[int, int]]:
    """Yield the size of each range in which a layer has a default port, and the layer's position in it."""
    for size in _RANGES.get(layer.kind, ()):
        if size != APP_SLOTS or not (layer.options.chosen_port or layer.name == layer.kind):
            yield size, layer.port_index(size)
