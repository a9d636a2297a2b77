"""What a picture of a design shows: its rows from the edge down, and who uses whom. Names no engine."""

from collections.abc import Mapping
from dataclasses import dataclass

from holdfast.design.bind import in_waves
from holdfast.design.design import Design
from holdfast.model.component import Binding
from holdfast.model.grouping import grouped
from holdfast.model.member import Member
from holdfast.model.terms import Terms
from holdfast.views.text import unique


@dataclass(frozen=True, slots=True)
class Link:
    """All bindings of one kind between two members; ``flow``: a connection is made, not only terms taken."""

    client: Member
    server: Member
    kind: str
    ports: tuple[int, ...]
    here: bool
    flow: bool

    @property
    def sentence(self) -> str:
        """The reason of the link in words."""
        ports = ", ".join(map(str, self.ports))
        verb = "uses" if self.flow else "takes the terms of"
        return f"{self.client.name} {verb} {self.kind} of {self.server.name} (port {ports})"


def links(design: Design) -> tuple[Link, ...]:
    """Return who uses whom, each pair and kind once."""
    found = grouped(((each.client, each.server, each.offer.kind), each) for each in design.bindings)
    return tuple(_link(bindings) for bindings in found.values())


def _link(bindings: list[Binding[Terms]]) -> Link:
    first = bindings[0]
    ports = tuple(sorted({port for binding in bindings for port in binding.offer.ports}))
    flow = any(binding.need.flow for binding in bindings)
    return Link(first.client, first.server, first.offer.kind, ports, first.need.scope == "here", flow)


def system_components(design: Design) -> tuple[str, ...]:
    """Return the components that every other stands on, in the order they start."""
    return tuple(name for stage in design.stages for name in stage if design.components[name].system)


def rows(design: Design) -> tuple[str, ...]:
    """Return the other components from the edge down: a client stands above those it uses."""
    clients: dict[str, set[str]] = {name: set() for name in design.components if not design.components[name].system}
    for client, server in _pairs(design):
        if client in clients and server in clients and not _above(clients, server, client):
            clients[server].add(client)
    return tuple(name for wave in in_waves(clients) for name in wave)


def _pairs(design: Design) -> tuple[tuple[str, str], ...]:
    # Needs that order the start count first; the others may close a circle and then yield.
    ordered = sorted(design.bindings, key=lambda binding: (not binding.need.first, binding.client, binding.server))
    pairs = unique((binding.client.component, binding.server.component) for binding in ordered)
    return tuple(pair for pair in pairs if pair[0] != pair[1])


def _above(clients: Mapping[str, set[str]], upper: str, lower: str) -> bool:
    return any(each == upper or _above(clients, upper, each) for each in clients[lower])


def offered(design: Design, component: str) -> Mapping[str, tuple[int, ...]]:
    """Return kind → ports of what a component's members offer."""
    offers = ((offer.kind, offer.port) for each in design.of(component) for offer in design.declarations[each].offers)
    return {kind: tuple(sorted(set(ports))) for kind, ports in grouped(offers).items()}


def entrances(design: Design) -> tuple[Member, ...]:
    """Return the members that everybody may reach."""
    return tuple(
        member for member in design.members if any(offer.public for offer in design.declarations[member].offers)
    )


def layer_of(design: Design, component: str) -> str:
    """Return the kind of layer a component belongs to: its own, or that of the neighbour it only serves; else ""."""
    own = design.components[component].kind
    if own or offered(design, component):
        return own
    neighbours = (binding.server.component for binding in design.bindings if binding.client.component == component)
    return next((layer for each in neighbours if (layer := design.components[each].kind)), "")


def peer_reasons(design: Design, component: str) -> tuple[str, ...]:
    """Return why the members of a component talk to each other."""
    declarations = (design.declarations[member] for member in design.of(component))
    return unique(peer.reason for each in declarations for peer in each.peers)
