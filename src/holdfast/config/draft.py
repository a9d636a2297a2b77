"""Interpret as much of a cluster file as possible, even an invalid one, so that all errors are reported at once."""

import math
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cache
from ipaddress import IPv4Address, IPv4Network
from typing import Any

from holdfast.common.debian import Debian
from holdfast.config.cache_per_app import split_caches
from holdfast.config.document import Document, HostEntry, LayerEntry, PromisesEntry, SshEntry
from holdfast.config.errors import closest_match, did_you_mean
from holdfast.config.fields import quote_input
from holdfast.config.implied_backup import BACKUP, with_backup_layer
from holdfast.config.options.patch import NEVER
from holdfast.config.options.promises import Durability, Promises
from holdfast.config.options.sites import find_site_conflicts, find_site_errors, site_number_of, with_sites
from holdfast.config.options.ssh import Ssh
from holdfast.config.options.wireguard import (
    find_tunnel_errors,
    find_unencrypted_traffic,
    find_vip_in_tunnel,
    with_tunnel_addresses,
)
from holdfast.config.schema import engines_by_kind, keys_at, schema
from holdfast.config.spec import Host, Layer, Spec
from holdfast.config.validation.across_fields import (
    addresses_of,
    find_cross_field_errors,
    find_unknown_hosts,
    network_of,
)
from holdfast.config.validation.fields import validate
from holdfast.config.validation.messages import FieldProblem, KeysAtPath, drop_consequences
from holdfast.config.yamltext import Path
from holdfast.core.contract.component import Component
from holdfast.core.registry import registry

# These values stand in for required keys that are missing or invalid, so that the rest can still be checked.
_PLACEHOLDERS: Mapping[str, Any] = {"name": "unnamed", "hosts": {}, "layers": {}}


@dataclass(frozen=True, slots=True)
class Draft:
    """A possibly incomplete spec, the errors found so far, and the names of the layers that could not be parsed.

    A host with an invalid entry gets an unused placeholder address in the spec.
    """

    spec: Spec
    errors: tuple[FieldProblem, ...]
    unparsed_layers: frozenset[str]


@dataclass(frozen=True, slots=True)
class Catalog:
    """The names that a document may use: components, the engines of each kind, and the keys of each mapping."""

    components: Mapping[str, Component]
    engines: Mapping[str, tuple[str, ...]]
    known_keys: KeysAtPath

    def known_keys_for_layer(self, layer: str, engine: Component) -> KeysAtPath:
        """Return a variant of ``known_keys`` in which the valid keys of ``layer`` are the options of ``engine``."""

        def keys_at_path(path: Path) -> frozenset[str]:
            if path == ("layers", layer):
                return frozenset({*LayerEntry.model_fields, *engine.options.model_fields})
            if path[:2] == ("layers", layer):
                # The schema lists a layer's keys under the layer's kind, not under its name.
                return self.known_keys(("layers", engine.kind, *path[2:]))
            return self.known_keys(path)

        return keys_at_path

    def find_engine(self, word: str) -> Component | None:
        """Return the engine that a word refers to, ignoring case and any version suffix."""
        name = re.split("[^a-z]", word.lower())[0]
        engines = (component for component in self.components.values() if component.kind)
        return next((engine for engine in engines if name in (engine.name, *engine.aliases)), None)


def make_draft(data: Mapping[str, Any], components: Mapping[str, Component]) -> Draft:
    """Return the draft of a document, given as plain data."""
    catalog = _make_catalog(components)
    declines_backups = _get_mapping(data, "layers").get(BACKUP) is False
    if declines_backups:
        data = {**data, "layers": {name: layer for name, layer in data["layers"].items() if name != BACKUP}}
    document, field_errors = validate(Document, data, (), catalog.known_keys, _PLACEHOLDERS)
    assert document is not None, "with the placeholders, any data gives a document"
    document = with_tunnel_addresses(document)
    host_names, raw_layers = frozenset(_get_mapping(data, "hosts")), _get_mapping(data, "layers")
    parsed_layers = {
        name: _parse_layer(name, raw_layers[name], document.layers.get(name), host_names, catalog)
        for name in sorted(raw_layers)
    }
    layers = {name: layer for name, (layer, _) in parsed_layers.items() if layer}
    layer_errors = (error for _, errors in parsed_layers.values() for error in errors)
    spec = _make_spec(document, host_names, layers)
    if BACKUP in catalog.engines and BACKUP not in raw_layers and not declines_backups:
        spec = with_backup_layer(spec, components[catalog.engines[BACKUP][0]])
    site_errors = tuple(find_site_errors(document))
    if document.sites and not site_errors:
        spec = with_sites(spec, document)
        site_errors = tuple(find_site_conflicts(spec, document, components))
    # Hosts that have public addresses but no WireGuard tunnel also break the rule that all hosts share one network.
    # Report only the cause, which is the missing tunnel.
    cross_field_errors = tuple(find_unencrypted_traffic(document))
    if not cross_field_errors:
        cross_field_errors = (*site_errors, *find_cross_field_errors(document, data))
    all_errors = drop_consequences(
        (
            *field_errors,
            *layer_errors,
            *find_tunnel_errors(document, data),
            *find_vip_in_tunnel(spec),
            *cross_field_errors,
        )
    )
    return Draft(spec, all_errors, frozenset(raw_layers) - frozenset(layers))


def _get_mapping(data: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    value = data.get(key)
    return value if isinstance(value, dict) else {}


@cache
def _registry_schema() -> Mapping[str, Any]:
    return schema()


def _make_catalog(components: Mapping[str, Component]) -> Catalog:
    # The schema is built only when the first error needs it, because building it takes time.
    cached_schema = _registry_schema if components is registry() else cache(lambda: schema(components))
    return Catalog(components, engines_by_kind(components), lambda path: keys_at(cached_schema(), path))


def _parse_layer(
    name: str, raw_layer: Any, entry: LayerEntry | None, host_names: frozenset[str], catalog: Catalog
) -> tuple[Layer | None, list[FieldProblem]]:
    """Return a layer (None if it cannot be parsed) and its errors.

    ``raw_layer`` is the layer as written. ``entry`` is its validated form, or None if validation has removed it.
    """
    raw_kind = raw_layer.get("kind") if isinstance(raw_layer, dict) else None
    explicit_kind = entry.kind if entry else raw_kind
    if raw_kind is not None and not isinstance(explicit_kind, str):
        # Field validation has already reported a kind that is not a string.
        return None, []
    kind = explicit_kind or name
    if kind_errors := list(_check_kind(name, kind, bool(explicit_kind), catalog)):
        return None, kind_errors
    if not isinstance(raw_layer, dict):
        return None, []
    # A file without any hosts has its own error, so the layer's hosts are not reported as unknown.
    host_errors = list(find_unknown_hosts(name, entry.hosts, host_names)) if entry and host_names else []
    explicit_engine = entry.engine if entry else raw_layer.get("engine")
    engine = catalog.engines[kind][0] if explicit_engine is None else explicit_engine
    if engine not in catalog.engines[kind]:
        return None, [*host_errors, *_check_unknown_engine(name, kind, engine, catalog)]
    raw_options = {key: value for key, value in raw_layer.items() if key not in LayerEntry.model_fields}
    component = catalog.components[engine]
    options, errors = validate(
        component.options, raw_options, ("layers", name), catalog.known_keys_for_layer(name, component), {}
    )
    errors = [_hint_other_engine(error, component, catalog) for error in errors]
    if entry is None or options is None or not host_names.issuperset(entry.hosts):
        return None, [*host_errors, *errors]
    hosts = tuple(sorted(set(entry.hosts) or host_names))
    return Layer(name, kind, engine, hosts, options), [*host_errors, *errors]


def _check_kind(name: str, kind: str, is_explicit: bool, catalog: Catalog) -> Iterator[FieldProblem]:
    """Yield the errors in a layer's name and kind. The names of kinds and engines are reserved."""
    kinds = catalog.engines
    # The names of application sidecars are not reserved, so an application may be called "staging". If that name
    # clashes with a staging copy, the staging component reports the clash.
    reserved_names = [component.name for component in catalog.components.values() if component.beside_kind != "app"]
    engine = catalog.find_engine(kind)
    engine_option = f"engine: {engine.name}" if engine and not engine.default else ""
    if kind not in kinds and is_explicit:
        hint = did_you_mean(kind, kinds)
        if engine:
            hint = (
                f"write `kind: {engine.kind}, {engine_option}`" if engine_option else f"write `kind: {engine.kind}`"
            )
        yield FieldProblem(("layers", name, "kind"), f"unknown kind {quote_input(kind)} of layer {name}", hint)
    elif is_explicit and name != kind and (name in kinds or name in reserved_names):
        message = f"a layer of kind {kind} cannot be called {name}"
        yield FieldProblem(("layers", name), message, "choose another name", on_key=True)
    elif kind not in kinds:
        if engine and name in (engine.name, *engine.aliases):
            layer_text = f"{engine.kind}: {{{engine_option}}}" if engine_option else engine.kind
            hint = f"{engine.name} is an engine, not a kind of layer: write `{layer_text}`"
        elif name in reserved_names:
            hint = "choose another name"
        elif closest_match(name, kinds):
            hint = did_you_mean(name, kinds)
        else:
            hint = f"set its kind to one of: {', '.join(kinds)}"
        yield FieldProblem(("layers", name), f"unknown layer {quote_input(name)}", hint, on_key=True)


def _check_unknown_engine(layer: str, kind: str, engine: object, catalog: Catalog) -> Iterator[FieldProblem]:
    # Field validation has already reported an engine that is not a string.
    if not isinstance(engine, str):
        return
    hint = did_you_mean(engine, catalog.engines[kind])
    if intended := catalog.find_engine(engine):
        if intended.kind == kind:
            hint = f"the matching engine is {intended.name}: write {intended.name}"
        else:
            hint = f"it is for a layer of kind {intended.kind}; this layer can use {', '.join(catalog.engines[kind])}"
    yield FieldProblem(("layers", layer, "engine"), f"unknown engine {quote_input(engine)} of layer {layer}", hint)


def _hint_other_engine(error: FieldProblem, engine: Component, catalog: Catalog) -> FieldProblem:
    """Return an error with a better hint, if its unknown key is an option of another engine of the same kind."""
    # The path of a layer's option is ("layers", LAYER, OPTION).
    if not error.on_key or len(error.path) != 3:
        return error
    for other in catalog.engines[engine.kind]:
        if error.path[2] in catalog.components[other].options.model_fields:
            return replace(error, hint=f"it is only for engine {other}, and this layer uses {engine.name}: remove it")
    return error


def _make_spec(document: Document, host_names: frozenset[str], layers: Mapping[str, Layer]) -> Spec:
    addresses = addresses_of(document)
    network = network_of(document.network, addresses)
    vips = {getattr(layer.options, "vip", None) for layer in layers.values()}
    spare_addresses = _unused_addresses(network, {*addresses.values(), *vips})
    debian = Debian(document.debian)
    layers = {name: replace(layer, options=layer.options.for_debian(debian)) for name, layer in layers.items()}
    return Spec(
        name=document.name,
        network=network,
        hosts=tuple(
            _make_host(name, addresses.get(name) or next(spare_addresses), document) for name in sorted(host_names)
        ),
        layers=split_caches(layers),
        promises=_make_promises(document.promises),
        ssh=_make_ssh(document.ssh),
        debian=debian,
        drills_allowed=document.drills.allowed,
        drills_stop_s=document.drills.stop_after,
        drills_pages_per_s=document.drills.pages_per_second,
        patch_every="" if document.patch.every == NEVER else document.patch.every,
        implied=frozenset(_find_implied_settings(document)),
        wireguard=document.wireguard,
        time_servers=document.time_servers,
        mail=document.mail,
        site_number=document.site_number,
        standby_number=site_number_of(document, standby=True),
    )


def _find_implied_settings(document: Document) -> Iterator[str]:
    if "every" not in document.patch.model_fields_set:
        yield "patch.every"
    if "durability" not in document.promises.model_fields_set:
        yield "promises.durability"


def _unused_addresses(network: IPv4Network, used_addresses: set[str | None]) -> Iterator[str]:
    """Yield placeholder addresses without end: the unused ones, highest first, and then the network address."""
    last = int(network.broadcast_address)
    for number in range(last - 1, int(network.network_address), -1):
        if str(IPv4Address(number)) not in used_addresses:
            yield str(IPv4Address(number))
    while True:
        yield str(network.network_address)


def _make_host(name: str, address: str, document: Document) -> Host:
    entry = document.hosts.get(name)
    if not isinstance(entry, HostEntry):
        return Host(name, address, zone=name)
    return Host(
        name,
        address,
        zone=entry.zone or name,
        public=entry.public or "",
        ssh=entry.ssh or "",
        host_key=entry.host_key or "",
    )


def _make_ssh(entry: SshEntry) -> Ssh:
    # If `ssh.operators` is set, ~/.ssh/config must not override the login user. The operators' keys replace the
    # authorized keys of one user, and Holdfast can prevent a lockout only if all operators log in as that user.
    is_user_set = "user" in entry.model_fields_set or bool(entry.operators)
    return Ssh(entry.user, entry.port, entry.key, dict(sorted(entry.operators.items())), entry.jump, is_user_set)


def _make_promises(entry: PromisesEntry) -> Promises:
    default_rpo_s = math.inf if entry.durability is Durability.PERFORMANCE else 0.0
    return Promises(entry.rto, default_rpo_s if entry.rpo is None else entry.rpo, entry.durability)
