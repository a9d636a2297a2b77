"""Relays that encrypt database connections for applications that cannot use TLS.

A relay stands between the application and HAProxy. HAProxy cannot add the encryption itself, because a database
negotiates TLS inside its own protocol. The database's component supplies the relay's program.
"""

from holdfast.config.spec import ApplicationOptions, Layer, Spec
from holdfast.core.contract.parts import Part, running_unit
from holdfast.core.contract.programs import LIBRARY, code_digest_file, launcher_file
from holdfast.core.contract.templates import render

USER = "sql-relay"
CA_FILE = "/etc/holdfast/ca.crt"


def relayed_databases(spec: Spec, host: str) -> tuple[Layer, ...]:
    """Return the databases to which an application on a host connects without TLS."""
    local_apps = [ApplicationOptions.of(app) for app in spec.of_kind("app") if host in app.hosts]
    return tuple(layer for layer in spec.of_kind("database") if any(app.lacks_tls(layer) for app in local_apps))


def relay_unit(layer: Layer) -> str:
    """Return the unit of a database's relay."""
    return f"{USER}-{layer.name}.service"


def relay_parts(layer: Layer, subcommand: str, routes: dict[int, int]) -> tuple[Part, ...]:
    """Return the files and the unit of a database's relay.

    ``subcommand`` names the relay's program, and ``routes`` maps each listening port to its target port.
    """
    launcher, unit = launcher_file(f"{LIBRARY}/{USER}-{layer.name}", subcommand), relay_unit(layer)
    port_pairs = [f"{listen_port}:{target_port}" for listen_port, target_port in routes.items()]
    command = (launcher.path, CA_FILE, *port_pairs)
    service = render(__package__, "relay.service.j2", layer=layer.name, user=USER, command=command)
    return launcher, code_digest_file(unit, subcommand), *running_unit(unit, service)
