"""Binding: match needs to offers, and derive the network flows and the start order from the result.

A *member* is one component on one host. Each member declares the services that it *offers* and those that it *needs*.
A *binding* pairs a need with an offer that meets it. An *instance* is a component together with the layer that it
serves and the hosts that it runs on.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from graphlib import CycleError, TopologicalSorter

from holdfast.common.errors import KnownError
from holdfast.common.grouping import group_by_key
from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.component import Component, Instance, Leading
from holdfast.core.contract.context import Binding, Declaration, Flow, Need, Offer
from holdfast.core.contract.kinds import Terms
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Archive, File, Link, Part, Step, Unit, User, key_of

# A part is a resource on a server. Two members on the same host may not share a part of these types, except for a
# user or a file that both describe identically. Other parts, such as packages and directories, may be shared.
_EXCLUSIVE_PARTS = (Archive, File, Link, Step, Unit, User)

Instances = Mapping[str, Instance]
Declarations = Mapping[Member, Declaration]


class BindError(KnownError):
    """An unmet need, a dependency cycle, or two members that claim the same resource."""


def place_components(spec: Spec, components: Mapping[str, Component]) -> Instances:
    """Return the component instances that have at least one host, keyed and sorted by name."""
    instances = {}
    for component in components.values():
        for layer in _served_layers(spec, component):
            if hosts := tuple(sorted(component.place(spec, layer))):
                name = _instance_name(component, layer)
                leading = component.leading if component.leading.applies_to(layer) else Leading()
                instances[name] = Instance(name, replace(component, leading=leading), layer, hosts)
    return dict(sorted(instances.items()))


def merge_instances(sites: Iterable[Instances]) -> Instances:
    """Merge the sites' instances by name. The result has the hosts of all sites, and the first site's `Layer`."""
    merged: dict[str, Instance] = {}
    for site in sites:
        for name, instance in site.items():
            first = merged.get(name, instance)
            merged[name] = replace(first, hosts=tuple(sorted({*first.hosts, *instance.hosts})))
    return dict(sorted(merged.items()))


def _served_layers(spec: Spec, component: Component) -> tuple[Layer, ...]:
    """Return the layers that a component serves. If it has a ``beside_kind``, these are all layers of that kind."""
    if component.beside_kind:
        return spec.of_kind(component.beside_kind)
    if component.kind and spec.of_kind(component.kind):
        return tuple(layer for layer in spec.of_kind(component.kind) if layer.engine == component.name)
    # The cluster file has no layer for this component, so a placeholder layer is made. The placeholder's options are
    # not validated, because required options would be missing.
    return (Layer(component.name, component.kind, component.name, (), component.options.model_construct()),)


def _instance_name(component: Component, layer: Layer) -> str:
    if not component.beside_kind:
        return member_name_of(layer)
    return component.name if layer.name == layer.kind else f"{component.name}-{layer.name}"


def member_name_of(layer: Layer) -> str:
    """Return the name of a layer's members, such as "postgres" in ``postgres@a``.

    It is the engine's name if the layer is named after its kind, and the layer's name otherwise.
    """
    return layer.engine if layer.name == layer.kind else layer.name


def declare_members(spec: Spec, instances: Instances) -> Declarations:
    """Return the offers and needs of every member, sorted by member."""
    return {
        Member(name, host): instance.component.declare(spec, instance.layer, spec.host(host))
        for name, instance in instances.items()
        for host in instance.hosts
    }


def bind_needs(spec: Spec, instances: Instances, declarations: Declarations) -> tuple[Binding[Terms], ...]:
    """Bind every need to all offers that meet it. Raises BindError for a need that no offer meets."""
    offers = group_by_key(
        (offer.kind, (server, offer)) for server, declaration in declarations.items() for offer in declaration.offers
    )
    return tuple(
        Binding(client, server, spec.host(server.host), offer, need)
        for client, declaration in declarations.items()
        for need in declaration.needs
        for server, offer in _matching_offers(spec, client, need, offers.get(need.kind, ()), instances)
    )


def _matching_offers(
    spec: Spec, client: Member, need: Need, offers: Iterable[tuple[Member, Offer[Terms]]], instances: Instances
) -> tuple[tuple[Member, Offer[Terms]], ...]:
    matches = tuple(
        (server, offer)
        for server, offer in offers
        if need.layer in ("", offer.layer or instances[server.component].layer.name)
        and (need.scope != "here" or server.host == client.host)
        and (need.scope == "other site") == _at_different_sites(spec, client, server)
    )
    if not matches and not need.optional:
        description = f"{need.kind} of layer {need.layer}" if need.layer else need.kind
        raise BindError(f"{client.name} needs {description} (scope: {need.scope}), but no member offers it")
    return matches


def _at_different_sites(spec: Spec, member: Member, other: Member) -> bool:
    return bool(spec.sites) and spec.host(member.host).site != spec.host(other.host).site


def refuse_double_claims(declarations: Declarations, parts: Mapping[Member, tuple[Part, ...]]) -> None:
    """Raise BindError if two members on a host claim the same file, unit, user, step or port."""
    owners: dict[tuple[str, str], tuple[Member, Part | None]] = {}
    for member, member_parts in parts.items():
        claims: list[tuple[str, Part | None]] = [
            (key_of(part), part) for part in member_parts if isinstance(part, _EXCLUSIVE_PARTS)
        ]
        claims += [(f"port:{port}", None) for port in sorted(declarations[member].listening_ports)]
        for claim, part in claims:
            owner, owner_part = owners.setdefault((member.host, claim), (member, part))
            if owner != member and not (isinstance(part, User | File) and part == owner_part):
                kind, _, name = claim.partition(":")
                raise BindError(f"{kind} {name} belongs to {owner.name} and {member.name}: they cannot share a host")


def derive_flows(spec: Spec, declarations: Declarations, bindings: Iterable[Binding[Terms]]) -> tuple[Flow, ...]:
    """Return every connection that may be made in the cluster, sorted, each with its reason."""
    all_flows = {*_public_flows(spec, declarations), *_bound_flows(bindings), *_peer_flows(spec, declarations)}
    return tuple(
        sorted(all_flows, key=lambda flow: (flow.target, flow.protocol, flow.port, flow.source, flow.reason))
    )


def _public_flows(spec: Spec, declarations: Declarations) -> Iterable[Flow]:
    """Yield the connections from outside the cluster. Their source is "", because they come from no known host."""
    for host in spec.hosts:
        yield Flow("", host.name, "tcp", spec.ssh.port, "operators: SSH")
    for member, declaration in declarations.items():
        for offer in declaration.offers:
            if offer.public:
                yield Flow("", member.host, "tcp", offer.port, f"everybody: {offer.kind} of {member.component}")
        for admission in declaration.admissions:
            yield Flow("", member.host, "tcp", admission.port, admission.reason, networks=admission.networks)


def _bound_flows(bindings: Iterable[Binding[Terms]]) -> Iterable[Flow]:
    for binding in bindings:
        if binding.need.connects and binding.client.host != binding.server.host and not binding.offer.public:
            reason = f"{binding.client.component} uses {binding.offer.kind} of {binding.server.component}"
            for port in binding.offer.ports:
                yield Flow(binding.client.host, binding.server.host, "tcp", port, reason)


def _peer_flows(spec: Spec, declarations: Declarations) -> Iterable[Flow]:
    for member, declaration in declarations.items():
        for other in declarations:
            if other.component == member.component and other.host != member.host:
                for peer in declaration.peers:
                    if _at_different_sites(spec, member, other) and not peer.between_sites:
                        continue
                    reason = f"{member.component} peers: {peer.reason}"
                    yield Flow(
                        source=other.host,
                        target=member.host,
                        protocol=peer.protocol,
                        port=peer.port,
                        reason=reason,
                        twice=peer.twice,
                        sender=peer.sender,
                        transient=peer.transient,
                        outside=peer.outside,
                    )


def start_stages(instances: Instances, bindings: Iterable[Binding[Terms]]) -> tuple[tuple[str, ...], ...]:
    """Return the instance names in groups, in start order. Instances in one group are independent of each other.

    System components come first. Raises BindError for a dependency cycle.
    """
    system_names = {name for name, instance in instances.items() if instance.component.system}
    dependencies: dict[str, set[str]] = {
        name: set() if name in system_names else set(system_names) for name in instances
    }
    for binding in bindings:
        if binding.need.starts_first and binding.client.component != binding.server.component:
            dependencies[binding.client.component].add(binding.server.component)
    try:
        return tuple(topological_groups(dependencies))
    except CycleError as error:
        raise BindError(f"components wait for each other: {' → '.join(error.args[1])}") from error


def topological_groups(dependencies: Mapping[str, set[str]]) -> Iterable[tuple[str, ...]]:
    """Yield names in sorted groups, each name after all its dependencies. Raises CycleError."""
    sorter = TopologicalSorter(dependencies)
    sorter.prepare()
    while sorter.is_active():
        ready = tuple(sorted(sorter.get_ready()))
        yield ready
        sorter.done(*ready)
