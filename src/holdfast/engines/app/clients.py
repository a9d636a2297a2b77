"""The command-line clients with which an operator logs in to an application's database and caches."""

from collections.abc import Iterator
from dataclasses import dataclass

from holdfast.core.contract.context import Context
from holdfast.core.contract.kinds import CacheTerms, ClientProgram, LocalSqlTerms
from holdfast.core.contract.parts import Package
from holdfast.core.contract.sql import SqlTerms
from holdfast.engines.app.environment import CA_FILE, cache_terms_and_port
from holdfast.engines.app.spec import AppOptions, cache_layers_by_variable


@dataclass(frozen=True, slots=True)
class ClientLogin:
    """A client and its login through the host's router. ``secret`` is the name of the password."""

    client: ClientProgram
    user: str
    secret: str
    port: int

    @property
    def argv(self) -> tuple[str, ...]:
        """The client's command line."""
        return tuple(word.format(user=self.user, port=self.port, ca_file=CA_FILE) for word in self.client.argv)


def client_logins(context: Context) -> dict[str, ClientLogin]:
    """Return the login for "database", and for each cache by the name of its layer in the cluster file."""
    logins = {}
    servers, routes = context.bindings_of(SqlTerms), context.bindings_of(LocalSqlTerms)
    if servers and routes and (client := servers[0].offer.terms.client):
        account = servers[0].need.account
        logins["database"] = ClientLogin(
            client, account, servers[0].offer.terms.secret(account), routes[0].offer.port
        )
    for layer in cache_layers_by_variable(context.spec, context.layer).values():
        terms, port = cache_terms_and_port(context, layer)
        if terms.client:
            logins[context.spec.layers[layer].name_in_file] = ClientLogin(
                terms.client, terms.user, terms.secret, port
            )
    return logins


def client_packages(context: Context) -> Iterator[Package]:
    """Yield the packages of the clients, unless this host has them because it runs their servers."""
    servers = {(binding.offer.terms.client, binding.host.name) for binding in context.bindings_of(SqlTerms)}
    servers |= {(binding.offer.terms.client, binding.host.name) for binding in context.bindings_of(CacheTerms)}
    names = {client.package for client, _ in servers if client and (client, context.host.name) not in servers}
    yield from map(Package, sorted(names - {*AppOptions.of(context.layer).packages}))
