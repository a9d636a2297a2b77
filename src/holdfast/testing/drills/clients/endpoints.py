"""The addresses to which a drill's clients connect, derived from the cluster's design.

A *member* is one service on one host. A *router* is the proxy on an application's host, which forwards connections
to the database or the cache. A *binding* links a member that uses a service to the server that offers it. The
server's *offer* has a port and *terms*, which are the connection details, such as the account name.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from holdfast.clients.http import HttpClient
from holdfast.common.domains import requestable_names
from holdfast.common.grouping import group_by_key
from holdfast.config.spec import Spec
from holdfast.core.contract.context import Binding, bindings_of_kind
from holdfast.core.contract.kinds import CacheTerms, HttpTerms, LocalCacheTerms, LocalSqlTerms, Terms
from holdfast.core.contract.sql import SqlDialect, SqlTerms
from holdfast.core.design.design import Design
from holdfast.testing.drills.faults.targets import is_additional_layer

T = TypeVar("T", bound=Terms)


@dataclass(frozen=True, slots=True)
class Application:
    """An application as visitors see it: its HTTP endpoint (``client``) and its start page.

    ``fallbacks`` are the endpoints to try when ``client`` is unreachable.
    """

    name: str
    client: HttpClient
    page: str = "/"
    fallbacks: tuple[HttpClient, ...] = ()


def applications(design: Design, ca: Path, site: str = "") -> tuple[Application, ...]:
    """Return every application, addressed by its own domain; empty if the cluster has no address for visitors.

    With two sites, each application has the addresses of both sites, and those of ``site`` come first.
    """
    terms_by_name = {
        binding.server.component: binding.offer.terms for binding in bindings_of_kind(design.bindings, HttpTerms)
    }
    # False sorts before True, so ``site`` comes first.
    site_specs = sorted(design.spec.by_site, key=lambda site_spec: site_spec.hosts[0].site != site)
    addresses = [address for site_spec in site_specs for address in _entry_addresses(site_spec)]
    if not addresses:
        return ()
    result = []
    for name, terms in sorted(terms_by_name.items()):
        domain = next(iter(requestable_names(terms.domains)), "")
        clients = tuple(HttpClient(f"https://{address}", ca, host_header=domain) for address in addresses)
        result.append(Application(name, client=clients[0], page=terms.path or "/", fallbacks=clients[1:]))
    return tuple(result)


def _entry_addresses(spec: Spec) -> tuple[str, ...]:
    """Return the addresses at which visitors reach a site: normally its floating address.

    Without a floating address, a cluster that has two sites or uses WireGuard is reached at its edge hosts. For any
    other cluster, the address is not known and the result is empty.
    """
    if spec.edge.vip:
        return (spec.edge.vip,)
    if not spec.sites and not spec.wireguard:
        return ()
    return tuple(spec.host(name).external_address for name in spec.hosts_of("edge"))


@dataclass(frozen=True, slots=True)
class MemberEndpoint:
    """A member that clients may be routed to."""

    member: str
    host: str
    address: str
    port: int


@dataclass(frozen=True, slots=True)
class Endpoints:
    """How applications reach a database or a cache.

    - ``client_hosts``: the hosts that have a router to the database or cache.
    - ``port``: the port on which that router listens.
    - ``servers``: the members of the database or cache.
    - ``secret_name``: the vault entry that holds the password of ``user``.
    """

    client_hosts: tuple[str, ...]
    port: int
    servers: tuple[MemberEndpoint, ...]
    user: str
    secret_name: str

    def host_name(self, address: str) -> str:
        """Return the name of the host with this address, or the address if no server has it."""
        return next((server.host for server in self.servers if server.address == address), address)


@dataclass(frozen=True, slots=True)
class SqlEndpoints(Endpoints):
    """How applications reach a database. ``port`` leads to its leader, ``replica_port`` to a replica."""

    replica_port: int
    database: str
    dialect: SqlDialect


def sql_endpoints(design: Design) -> SqlEndpoints | None:
    """Return the database's endpoints, or None if the design has no database or no route to it."""
    servers = _server_bindings(design, SqlTerms)
    routers = _router_bindings(design, LocalSqlTerms, servers)
    if not routers or not servers:
        return None
    router_offer, terms = routers[0].offer, servers[0].offer.terms
    return SqlEndpoints(
        client_hosts=tuple(binding.host.name for binding in routers),
        port=router_offer.port,
        servers=tuple(map(_member_endpoint, servers)),
        user=terms.account,
        secret_name=terms.secret(terms.account),
        replica_port=router_offer.terms.replica_port,
        database=terms.account,
        dialect=terms.dialect,
    )


def cache_endpoints(design: Design) -> Endpoints | None:
    """Return the cache's endpoints, or None if the design has no cache or no route to it."""
    servers = _server_bindings(design, CacheTerms)
    routers = _router_bindings(design, LocalCacheTerms, servers)
    if not routers or not servers:
        return None
    terms = servers[0].offer.terms
    return Endpoints(
        client_hosts=tuple(binding.host.name for binding in routers),
        port=routers[0].offer.port,
        servers=tuple(map(_member_endpoint, servers)),
        user=terms.user,
        secret_name=terms.secret,
    )


def _server_bindings(design: Design, terms_class: type[T]) -> list[Binding[T]]:
    """Return one binding for each server whose offer has terms of the given class.

    If the design has several databases or caches, only the default one is included; see `is_additional_layer`.
    """
    bindings = _unique_by_server(bindings_of_kind(design.bindings, terms_class))
    return [binding for binding in bindings if not is_additional_layer(design, binding.server.component)]


def _router_bindings(design: Design, terms_class: type[T], servers: Sequence[Binding[Terms]]) -> list[Binding[T]]:
    """Return one binding for each router to the layer of ``servers``. ``terms_class`` selects the kind of router."""
    # A router's offer matches if it names the servers' layer, or no layer at all.
    layers = [""]
    if servers:
        layers.append(design.contexts[servers[0].server].layer.name)
    return _unique_by_server(
        binding for binding in bindings_of_kind(design.bindings, terms_class) if binding.offer.layer in layers
    )


def _unique_by_server(bindings: Iterable[Binding[T]]) -> list[Binding[T]]:
    bindings_by_server = group_by_key((binding.server, binding) for binding in bindings)
    return [bindings_by_server[server][0] for server in sorted(bindings_by_server)]


def _member_endpoint(binding: Binding[Terms]) -> MemberEndpoint:
    return MemberEndpoint(binding.server.name, binding.host.name, binding.host.address, binding.offer.port)
