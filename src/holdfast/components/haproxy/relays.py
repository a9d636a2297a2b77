"""For applications that cannot use TLS: a relay in front of the routes to their database, which encrypts for them.

HAProxy cannot: a database agrees on TLS inside its own protocol. The database's engine brings the program.
"""

from holdfast.model.parts import File, Part, running_unit
from holdfast.model.programs import LIBRARY, digest
from holdfast.model.spec import Layer, SiteOptions, Spec
from holdfast.model.templates import render

USER = "sql-relay"
AUTHORITY = "/etc/holdfast/ca.crt"


def relayed(spec: Spec, host: str) -> tuple[Layer, ...]:
    """Return the databases that an application of a host speaks to without TLS."""
    here = [SiteOptions.of(each) for each in spec.of_kind("app") if host in each.hosts]
    return tuple(layer for layer in spec.of_kind("database") if any(each.lacks_tls(layer.name) for each in here))


def unit(layer: Layer) -> str:
    """Return the unit of a database's relay."""
    return f"{USER}-{layer.name}.service"


def parts(layer: Layer, text: str, routes: dict[int, int]) -> tuple[Part, ...]:
    """Return the relay of a database. ``text``: its program; ``routes``: its own ports, and where each leads."""
    program = File(f"{LIBRARY}/{USER}-{layer.name}", text, mode=0o755)
    command = (program.path, AUTHORITY, *(f"{own}:{to}" for own, to in routes.items()))
    words = {"layer": layer.name, "user": USER, "command": command, "digest": digest((program,))}
    return program, *running_unit(unit(layer), render(__package__, "relay.service.j2", **words))
