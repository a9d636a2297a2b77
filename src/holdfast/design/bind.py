"""Binding: needs meet offers; flows and the order of starting follow from that."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from graphlib import CycleError, TopologicalSorter

from holdfast.model.component import Binding, Declaration, Flow, Need, Offer
from holdfast.model.contract import Component, Instance
from holdfast.model.errors import KnownError
from holdfast.model.member import Member
from holdfast.model.parts import Archive, File, Link, Part, Step, Unit, User, key_of
from holdfast.model.spec import Layer, Spec
from holdfast.model.terms import Terms

# Packages and directories may be wanted by several members; these are for one. (Of users and files the same one is.)
_CLAIMED = (Archive, File, Link, Step, Unit, User)

Instances = Mapping[str, Instance]
Declarations = Mapping[Member, Declaration]


class BindError(KnownError):
    """A need that nobody meets, or components that wait for each other; says which."""


def place(spec: Spec, components: Mapping[str, Component]) -> Instances:
    """Return every use of a component that has hosts, by name and sorted."""
    found = (
        Instance(_named(component, layer), component, layer, tuple(sorted(component.place(spec, layer))))
        for component in components.values()
        for layer in _served(spec, component)
    )
    return {each.name: each for each in sorted(found, key=lambda each: each.name) if each.hosts}


def joined(sites: Iterable[Instances]) -> Instances:
    """Return the uses of components at all sites, each with the hosts of all and the layer of the first."""
    found: dict[str, Instance] = {}
    for each in (instance for site in sites for instance in site.values()):
        first = found.get(each.name, each)
        found[each.name] = replace(first, hosts=tuple(sorted({*first.hosts, *each.hosts})))
    return dict(sorted(found.items()))


def _served(spec: Spec, component: Component) -> tuple[Layer, ...]:
    if component.beside:
        return spec.of_kind(component.beside)
    if component.kind and spec.of_kind(component.kind):
        return tuple(layer for layer in spec.of_kind(component.kind) if layer.engine == component.name)
    # Without checks: an option that the user must give is none of a layer that the user did not ask for.
    return (Layer(component.name, component.kind, component.name, (), component.options.model_construct()),)


def _named(component: Component, layer: Layer) -> str:
    if not component.beside:
        return called(layer)
    return component.name if layer.name == layer.kind else f"{component.name}-{layer.name}"


def called(layer: Layer) -> str:
    """Return the name of a layer's members: their engine's, or the layer's own when the user has given it one."""
    return layer.engine if layer.name == layer.kind else layer.name


def identities(declarations: Declarations, host: str) -> tuple[str, ...]:
    """Return the purposes for which the members of a host must be known, sorted."""
    own = (each.identities for member, each in declarations.items() if member.host == host)
    return tuple(sorted({purpose for purposes in own for purpose in purposes}))


def declare(spec: Spec, instances: Instances) -> Declarations:
    """Return what every member offers and needs, sorted."""
    return {
        Member(name, host): each.component.declare(spec, each.layer, spec.host(host))
        for name, each in instances.items()
        for host in each.hosts
    }


def bindings(spec: Spec, instances: Instances, declarations: Declarations) -> tuple[Binding[Terms], ...]:
    """Bind every need to all offers that meet it. Raises BindError for a need without offer."""
    offers = tuple((server, offer) for server, declaration in declarations.items() for offer in declaration.offers)
    return tuple(
        Binding(client, server, spec.host(server.host), offer, need)
        for client, declaration in declarations.items()
        for need in declaration.needs
        for server, offer in _meeting(spec, client, need, offers, instances)
    )


def _meeting(
    spec: Spec, client: Member, need: Need, offers: Iterable[tuple[Member, Offer[Terms]]], instances: Instances
) -> tuple[tuple[Member, Offer[Terms]], ...]:
    found = tuple(
        (server, offer)
        for server, offer in offers
        if offer.kind == need.kind
        and need.layer in ("", offer.layer or instances[server.component].layer.name)
        and (need.scope != "here" or server.host == client.host)
        and (need.scope == "other site") == _apart(spec, client, server)
    )
    if not found and not need.optional:
        wanted = f"{need.kind} of layer {need.layer}" if need.layer else need.kind
        raise BindError(f"{client.name} needs {wanted} ({need.scope} host) and nobody offers it")
    return found


def _apart(spec: Spec, one: Member, other: Member) -> bool:
    """Tell whether two members are at different sites."""
    return bool(spec.sites) and spec.host(one.host).site != spec.host(other.host).site


def refuse_double_claims(declarations: Declarations, parts: Mapping[Member, tuple[Part, ...]]) -> None:
    """Raise BindError when two members of a host want the same file, unit, user, step or port for themselves."""
    owners: dict[tuple[str, str], tuple[Member, Part | None]] = {}
    for member, own in parts.items():
        claims: list[tuple[str, Part | None]] = [(key_of(part), part) for part in own if isinstance(part, _CLAIMED)]
        claims += [(f"port:{port}", None) for port in sorted(declarations[member].listens)]
        for claim, part in claims:
            other, first = owners.setdefault((member.host, claim), (member, part))
            if other != member and not (isinstance(part, User | File) and part == first):
                kind, _, name = claim.partition(":")
                raise BindError(f"{kind} {name} belongs to {other.name} and {member.name}: they cannot share a host")


def flows(spec: Spec, declarations: Declarations, bindings: Iterable[Binding[Terms]]) -> tuple[Flow, ...]:
    """Return every connection that may be made in the cluster, sorted, each with its reason."""
    found = {*_public_flows(spec, declarations), *_bound_flows(bindings), *_peer_flows(spec, declarations)}
    return tuple(sorted(found, key=lambda flow: (flow.target, flow.protocol, flow.port, flow.source, flow.reason)))


def _public_flows(spec: Spec, declarations: Declarations) -> Iterable[Flow]:
    for host in spec.hosts:
        yield Flow("", host.name, "tcp", spec.ssh.port, "operators: SSH")
    for member, declaration in declarations.items():
        for offer in declaration.offers:
            if offer.public:
                yield Flow("", member.host, "tcp", offer.port, f"everybody: {offer.kind} of {member.component}")
        for each in declaration.admissions:
            yield Flow("", member.host, "tcp", each.port, each.reason, networks=each.networks)


def _bound_flows(bindings: Iterable[Binding[Terms]]) -> Iterable[Flow]:
    for each in bindings:
        if each.need.flow and each.client.host != each.server.host and not each.offer.public:
            reason = f"{each.client.component} uses {each.offer.kind} of {each.server.component}"
            for port in each.offer.ports:
                yield Flow(each.client.host, each.server.host, "tcp", port, reason)


def _peer_flows(spec: Spec, declarations: Declarations) -> Iterable[Flow]:
    for member, declaration in declarations.items():
        for other in declarations:
            if other.component == member.component and other.host != member.host:
                for peer in declaration.peers:
                    if _apart(spec, member, other) and not peer.between_sites:
                        continue
                    reason = f"{member.component} peers: {peer.reason}"
                    more = (peer.twice, peer.sender, peer.transient, peer.outside)
                    yield Flow(other.host, member.host, peer.protocol, peer.port, reason, *more)


def stages(instances: Instances, bindings: Iterable[Binding[Terms]]) -> tuple[tuple[str, ...], ...]:
    """Return groups of instances' names in the order they start; those of a group do not need each other.

    Components of the system come before all others. Raises BindError when components wait for each other.
    """
    system = {name for name, each in instances.items() if each.component.system}
    waits: dict[str, set[str]] = {name: set() if name in system else set(system) for name in instances}
    for each in bindings:
        if each.need.first and each.client.component != each.server.component:
            waits[each.client.component].add(each.server.component)
    try:
        return tuple(in_waves(waits))
    except CycleError as error:
        raise BindError(f"components wait for each other: {' → '.join(error.args[1])}") from error


def in_waves(waits: Mapping[str, set[str]]) -> Iterable[tuple[str, ...]]:
    """Yield names in sorted groups, each name after all that it waits for. Raises CycleError."""
    sorter = TopologicalSorter(waits)
    sorter.prepare()
    while sorter.is_active():
        ready = tuple(sorted(sorter.get_ready()))
        yield ready
        sorter.done(*ready)
