"""The health of a router: the servers that it would send the next connection to."""

from functools import partial

from holdfast.components.haproxy.build import STATISTICS_SOCKET, UNIT, routed_databases
from holdfast.components.haproxy.readings import read_drained, read_haproxy, read_relays
from holdfast.components.haproxy.relays import relay_unit, relayed_databases
from holdfast.components.haproxy.web import DRAINED_DIR, is_edge
from holdfast.model.component import Context
from holdfast.model.probes import LOCAL_REQUEST_TIMEOUT_S, Probe, command, host_state, http_request


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probes of the router's statistics, and of its drained servers and relays where it has them.

    The statistics are read over a socket that only root may open.
    """
    drained_probe = Probe("drained", host_state(listings={"drained": f"{DRAINED_DIR}/*"}), read_drained)
    multi_writer_backends = [
        f"sql_leader{database.suffix}" for database in routed_databases(context) if database.all_write
    ]
    statistics_probe = Probe(
        "haproxy",
        http_request("http://localhost/;csv", address=STATISTICS_SOCKET),
        partial(read_haproxy, multi_writer_backends=multi_writer_backends),
        (UNIT,),
        LOCAL_REQUEST_TIMEOUT_S,
    )
    router_probes = (statistics_probe, drained_probe) if is_edge(context.spec, context.host) else (statistics_probe,)
    if units := tuple(map(relay_unit, relayed_databases(context.spec, context.host.name))):
        return (
            *router_probes,
            Probe("relays", command("systemctl", "is-active", *units), partial(read_relays, units=units), units),
        )
    return router_probes
