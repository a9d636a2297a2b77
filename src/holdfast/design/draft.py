"""What can be understood of a document, good or not, so that all of its faults are found at once."""

import math
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cache
from ipaddress import IPv4Address, IPv4Network
from typing import Any

from holdfast.design.cache_per_app import split_caches
from holdfast.design.cross_field_rules import addresses_of, network_of, unknown_hosts, violations
from holdfast.design.document import Document, HostEntry, LayerEntry, PromisesEntry, SshEntry
from holdfast.design.errors import did_you_mean, nearest
from holdfast.design.field_validation import validate
from holdfast.design.schema import engines, keys_at, schema
from holdfast.design.sites import number_of, site_faults, unfit, with_sites
from holdfast.design.tunnel import tunnel_faults, tunnelled, unencrypted_traffic, vips_inside_tunnel
from holdfast.design.validation_messages import FieldError, Known, once
from holdfast.design.yamltext import Path
from holdfast.model.contract import Component
from holdfast.model.fields import shown
from holdfast.model.spec import Durability, Host, Layer, Promises, Spec
from holdfast.model.ssh import Ssh

_STAND_INS: Mapping[str, Any] = {"name": "unnamed", "hosts": {}, "layers": {}}


@dataclass(frozen=True, slots=True)
class Draft:
    """The spec as far as it goes, the faults found so far, and the layers that could not be understood.

    A host whose entry is faulty stands in the spec with an unused address.
    """

    spec: Spec
    faults: tuple[FieldError, ...]
    broken: frozenset[str]


@dataclass(frozen=True, slots=True)
class Served:
    """What a document may name: components, the engines of every layer, and the keys of every mapping."""

    components: Mapping[str, Component]
    engines: Mapping[str, tuple[str, ...]]
    known: Known

    def known_in(self, layer: str, engine: Component) -> Known:
        """Return what tells the keys of every mapping; those of one layer are the options of its engine."""

        def known(path: Path) -> frozenset[str]:
            if path == ("layers", layer):
                return frozenset({*LayerEntry.model_fields, *engine.options.model_fields})
            return self.known(("layers", engine.kind, *path[2:]) if path[:2] == ("layers", layer) else path)

        return known

    def called(self, word: str) -> Component | None:
        """Return the engine that a word stands for, whatever its capitals and its version."""
        name = re.split("[^a-z]", word.lower())[0]
        return next(
            (each for each in self.components.values() if each.kind and name in (each.name, *each.aliases)), None
        )


def draft(data: Mapping[str, Any], components: Mapping[str, Component]) -> Draft:
    """Return what a document's plain data amounts to."""
    served = _served(components)
    document, formal = validate(Document, data, (), served.known, _STAND_INS)
    assert document is not None, "stand-ins make a document of anything"
    document = tunnelled(document)
    names, declared = frozenset(_mapping(data, "hosts")), _mapping(data, "layers")
    found = {
        name: _layer(name, declared[name], document.layers.get(name), names, served) for name in sorted(declared)
    }
    layers = {name: layer for name, (layer, _) in found.items() if layer}
    of_layers = (fault for _, faults in found.values() for fault in faults)
    spec, of_sites = _spec(document, names, layers), tuple(site_faults(document))
    if document.sites and not of_sites:
        spec = with_sites(spec, document)
        of_sites = tuple(unfit(spec, document, components))
    # Public addresses lie in no common network either, which would only hide the cause.
    between = tuple(unencrypted_traffic(document)) or (*of_sites, *violations(document, data))
    every = once((*formal, *of_layers, *tunnel_faults(document, data), *vips_inside_tunnel(spec), *between))
    return Draft(spec, every, frozenset(declared) - frozenset(layers))


def _mapping(data: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    found = data.get(key)
    return found if isinstance(found, dict) else {}


def _served(components: Mapping[str, Component]) -> Served:
    @cache
    def made() -> Mapping[str, Any]:
        # A good file needs no schema: it is made at the first fault.
        return schema(components)

    return Served(components, engines(components), lambda path: keys_at(made(), path))


def _layer(
    name: str, raw: Any, entry: LayerEntry | None, names: frozenset[str], served: Served
) -> tuple[Layer | None, list[FieldError]]:
    given = raw.get("kind") if isinstance(raw, dict) else None
    said = entry.kind if entry else given
    if given is not None and not isinstance(said, str):
        # A kind that is no text is a fault of form, which is told already.
        return None, []
    kind = said or name
    if wrong := list(_wrong_kind(name, kind, bool(said), served)):
        return None, wrong
    if not isinstance(raw, dict):
        return None, []
    # Without any host the fault is not in the layer.
    unknown = list(unknown_hosts(name, entry.hosts, names)) if entry and names else []
    chosen = entry.engine if entry else raw.get("engine")
    engine = served.engines[kind][0] if chosen is None else chosen
    if engine not in served.engines[kind]:
        return None, [*unknown, *_unknown_engine(name, kind, engine, served)]
    own = {key: each for key, each in raw.items() if key not in LayerEntry.model_fields}
    component = served.components[engine]
    options, faults = validate(component.options, own, ("layers", name), served.known_in(name, component), {})
    faults = [_of_another_engine(each, component, served) for each in faults]
    if entry is None or options is None or not names.issuperset(entry.hosts):
        return None, [*unknown, *faults]
    hosts = tuple(sorted(set(entry.hosts) or names))
    return Layer(name, kind, engine, hosts, options), [*unknown, *faults]


def _wrong_kind(name: str, kind: str, said: bool, served: Served) -> Iterator[FieldError]:
    """Yield what is wrong with the name and the kind of a layer; names of kinds and engines mean just these."""
    known = served.engines
    # People call an application staging, and such a one cannot be confused with a copy: see `obstacle` there.
    reserved = [each.name for each in served.components.values() if each.beside != "app"]
    engine = served.called(kind)
    choice = f"engine: {engine.name}" if engine and not engine.default else ""
    if kind not in known and said:
        hint = f"write kind: {engine.kind}{choice and f', {choice}'}" if engine else did_you_mean(kind, known)
        yield FieldError(("layers", name, "kind"), f"unknown kind {shown(kind)} of layer {name}", hint)
    elif said and name != kind and (name in known or name in reserved):
        message = f"a layer of kind {kind} cannot be called {name}"
        yield FieldError(("layers", name), message, "take another name", on_key=True)
    elif kind not in known and engine and name in (engine.name, *engine.aliases):
        hint = f"{engine.name} serves layer {engine.kind}: write {engine.kind}" + (choice and f": {{{choice}}}")
        yield FieldError(("layers", name), f"unknown layer {shown(name)}", hint, on_key=True)
    elif name in reserved and name not in known:
        hint = "take another name"
        yield FieldError(("layers", name), f"unknown layer {shown(name)}", hint, on_key=True)
    elif kind not in known:
        hint = did_you_mean(name, known) if nearest(name, known) else f"say what it is by kind: {', '.join(known)}"
        yield FieldError(("layers", name), f"unknown layer {shown(name)}", hint, on_key=True)


def _unknown_engine(layer: str, kind: str, engine: object, served: Served) -> Iterator[FieldError]:
    # An engine that is no text is a fault of form, which is told already.
    if not isinstance(engine, str):
        return
    hint = did_you_mean(engine, served.engines[kind])
    if meant := served.called(engine):
        elsewhere = f"that belongs in a layer of kind {meant.kind}; known here: {', '.join(served.engines[kind])}"
        hint = f"the engine for that is {meant.name}: write {meant.name}" if meant.kind == kind else elsewhere
    yield FieldError(("layers", layer, "engine"), f"unknown engine {shown(engine)} of layer {layer}", hint)


def _of_another_engine(fault: FieldError, engine: Component, served: Served) -> FieldError:
    """Return a fault with a better hint, if its unknown key is an option of another engine of the same kind."""
    for other in served.engines[engine.kind] if fault.on_key and len(fault.path) == 3 else ():
        if fault.path[2] in served.components[other].options.model_fields:
            return replace(fault, hint=f"it is only for engine {other}, and this layer has {engine.name}: remove it")
    return fault


def _spec(document: Document, names: frozenset[str], layers: Mapping[str, Layer]) -> Spec:
    addresses = addresses_of(document)
    network = network_of(document.network, addresses)
    spare = _unused(network, {*addresses.values(), *(getattr(each.options, "vip", None) for each in layers.values())})
    return Spec(
        name=document.name,
        network=network,
        hosts=tuple(_host(name, addresses.get(name) or next(spare), document) for name in sorted(names)),
        layers=split_caches(layers),
        promises=_promises(document.promises),
        ssh=_ssh(document.ssh),
        drills_allowed=document.drills.allowed,
        drills_stop_s=document.drills.stop_after,
        drills_pages_per_s=document.drills.pages_per_second,
        patch_every=document.patch.every,
        wireguard=document.wireguard,
        time_servers=document.time_servers,
        mail=document.mail,
        site_number=document.site_number,
        standby_number=number_of(document, standby=True),
    )


def _unused(network: IPv4Network, taken: set[str | None]) -> Iterator[str]:
    last = int(network.broadcast_address)
    for number in range(last - 1, int(network.network_address), -1):
        if str(IPv4Address(number)) not in taken:
            yield str(IPv4Address(number))
    while True:
        yield str(network.network_address)


def _host(name: str, address: str, document: Document) -> Host:
    entry = document.hosts.get(name)
    if not isinstance(entry, HostEntry):
        return Host(name, address, name)
    return Host(
        name,
        address,
        entry.zone or name,
        public=entry.public or "",
        ssh=entry.ssh or "",
        host_key=entry.host_key or "",
    )


def _ssh(entry: SshEntry) -> Ssh:
    # The list of operators protects from a lockout only if all log in as the user whose keys it manages.
    names_user = "user" in entry.model_fields_set or bool(entry.operators)
    return Ssh(entry.user, entry.port, entry.key, dict(sorted(entry.operators.items())), entry.jump, names_user)


def _promises(entry: PromisesEntry) -> Promises:
    loss = math.inf if entry.durability is Durability.PERFORMANCE else 0.0
    return Promises(entry.rto, loss if entry.rpo is None else entry.rpo, entry.durability)
