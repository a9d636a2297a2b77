"""The content of a design's topology picture: the order of its rows, and the links between members."""

from collections.abc import Mapping
from dataclasses import dataclass

from holdfast.common.grouping import group_by_key
from holdfast.common.text import unique
from holdfast.core.contract.member import Member
from holdfast.core.design.bind import topological_groups
from holdfast.core.design.design import Design


@dataclass(frozen=True, slots=True)
class Link:
    """The dependency of a client member on a server member for one kind of service, such as ``sql``.

    The design calls a single dependency a *binding*. A link combines all bindings with this client, server and kind.

    - ``same_host``: the client accepts only a server on its own host.
    - ``connects``: the client opens connections. If not, it only needs to know the server's settings, such as its
      address.
    """

    client: Member
    server: Member
    kind: str
    ports: tuple[int, ...]
    same_host: bool
    connects: bool

    @property
    def sentence(self) -> str:
        """A sentence that describes the link."""
        ports = ", ".join(map(str, self.ports))
        return f"{self.client.name} uses {self.kind} of {self.server.name} (port {ports})"


def collect_links(design: Design) -> tuple[Link, ...]:
    """Return one link for each combination of client, server and kind."""
    groups = group_by_key(
        ((binding.client, binding.server, binding.offer.kind), binding) for binding in design.bindings
    )
    links = []
    for (client, server, kind), bindings in groups.items():
        ports = tuple(sorted({port for binding in bindings for port in binding.offer.ports}))
        connects = any(binding.need.connects for binding in bindings)
        same_host = bindings[0].need.scope == "here"
        links.append(Link(client, server, kind, ports, same_host, connects))
    return tuple(links)


def system_components(design: Design) -> tuple[str, ...]:
    """Return the system components in start order. They are set up on every host before all other components."""
    return tuple(name for stage in design.stages for name in stage if design.components[name].system)


def row_components(design: Design) -> tuple[str, ...]:
    """Return the non-system components in row order: the edge first, and each client above its servers."""
    # Maps each component to the components that use it.
    clients: dict[str, set[str]] = {name: set() for name in design.components if not design.components[name].system}
    for client, server in _dependency_pairs(design):
        if client in clients and server in clients:
            would_form_cycle = _is_client_of(clients, server, client)
            if not would_form_cycle:
                clients[server].add(client)
    return tuple(name for group in topological_groups(clients) for name in group)


def _dependency_pairs(design: Design) -> tuple[tuple[str, str], ...]:
    """Return the (client, server) pairs of components. Pairs in which the server must start first are listed first.

    The order matters because `row_components` skips a pair that would form a cycle with earlier pairs.
    """
    bindings = sorted(
        design.bindings, key=lambda binding: (not binding.need.starts_first, binding.client, binding.server)
    )
    pairs = unique((binding.client.component, binding.server.component) for binding in bindings)
    return tuple((client, server) for client, server in pairs if client != server)


def _is_client_of(clients: Mapping[str, set[str]], component: str, server: str) -> bool:
    """Return whether ``component`` is a direct or indirect client of ``server``."""
    return any(client == component or _is_client_of(clients, component, client) for client in clients[server])


def offered_ports(design: Design, component: str) -> Mapping[str, tuple[int, ...]]:
    """Return the ports that a component's members offer, by kind of service."""
    offers = (
        (offer.kind, offer.port)
        for member in design.members_of(component)
        for offer in design.declarations[member].offers
    )
    return {kind: tuple(sorted(set(ports))) for kind, ports in group_by_key(offers).items()}


def find_public_members(design: Design) -> tuple[Member, ...]:
    """Return the members that offer a service on a port that is open to everyone."""
    return tuple(
        member for member in design.members if any(offer.public for offer in design.declarations[member].offers)
    )


def row_label(design: Design, component: str) -> tuple[str, ...]:
    """Return the lines of a row's label: the component's layer, or else the kinds of service that it offers."""
    layer = layer_of(design, component)
    return (layer,) if layer else tuple(offered_ports(design, component))


def layer_of(design: Design, component: str) -> str:
    """Return the kind of layer that a component belongs to, or "".

    A component that has no kind and offers no service is counted in the layer of a component that it uses.
    """
    kind = design.components[component].kind
    if kind or offered_ports(design, component):
        return kind
    servers = (binding.server.component for binding in design.bindings if binding.client.component == component)
    return next((layer for name in servers if (layer := design.components[name].kind)), "")


def peer_reasons(design: Design, component: str) -> tuple[str, ...]:
    """Return the reasons why the members of a component connect to each other."""
    declarations = (design.declarations[member] for member in design.members_of(component))
    return unique(peer.reason for declaration in declarations for peer in declaration.peers)
