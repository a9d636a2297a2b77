"""Examine nginx's access log and open connections, for `holdfast status` and `holdfast diagnose`."""

from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection, Observation, Stage, Strength, Suspect
from holdfast.core.contract.probes import Answer, Call
from holdfast.engines.edge.nginx.build import ACCESS_LOG
from holdfast.engines.edge.nginx.listeners import HTTP_PORT, HTTPS_PORT

# A client with this many connections is suspicious, because a browser opens at most six to a site.
MANY_CONNECTIONS = 200
# nginx counts as overloaded if this many connections are waiting to be accepted.
LONG_QUEUE = 20


def traffic(context: Context, sample_bytes: int) -> Call:
    """Return the collector that counts the requests in the access log."""
    hosts = {host.address: host.name for host in context.spec.hosts}
    options = {"path": ACCESS_LOG.path, "hosts_by_address": hosts, "sample_bytes": sample_bytes}
    return Call(f"{__package__}.service.traffic:collect", options)


def requests(context: Context, application: str, position: tuple[int, ...]) -> Call:
    """Return the collector that lists an application's requests in the access log."""
    hosts = {host.address: host.name for host in context.spec.hosts}
    options = {"path": ACCESS_LOG.path, "hosts_by_address": hosts, "application": application, "position": position}
    return Call(f"{__package__}.service.requests:collect", options)


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspection of the public ports."""
    collect = Call(f"{__package__}.service.inspection:collect", {"ports": (HTTPS_PORT, HTTP_PORT)})
    return (Inspection(Stage.EDGE, collect, partial(read_edge, host=context.host.name)),)


def read_edge(answer: Answer, host: str) -> Observation:
    """Return the number of connections and any signs of overload, from the answer of `service/inspection.py`."""
    command = f"holdfast host exec {host} -- ss -tan sport = :{HTTPS_PORT}"
    suspects = []
    for client, count in answer["top_client"]:
        if count >= MANY_CONNECTIONS:
            summary = f"the client {client} holds {count} connections to the edge of {host}"
            suspects.append(Suspect(Strength.WEAK, summary, next_command=command))
    if answer["queued"] >= LONG_QUEUE:
        summary = f"the edge of {host} does not keep up: {answer['queued']} connections wait to be accepted"
        suspects.append(Suspect(Strength.SATURATED, summary, next_command=command))
    figures = (f"{answer['connections']} open",) if answer["connections"] else ()
    return Observation(figures, tuple(suspects))
