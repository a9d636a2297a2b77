"""The health probes of a host's HAProxy (its *router*). They report which servers it currently routes to."""

from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection, Stage
from holdfast.core.contract.probes import (
    LOCAL_REQUEST_TIMEOUT_S,
    Call,
    Probe,
    call_of,
    command,
    host_state,
    http_request,
    own_collector,
)
from holdfast.engines.edge.haproxy.build import STATISTICS_SOCKET, UNIT, can_drain, routed_databases
from holdfast.engines.edge.haproxy.inspection import ADMIN_SOCKET, read_router
from holdfast.engines.edge.haproxy.modes import MODES_DIR
from holdfast.engines.edge.haproxy.readings import read_drained, read_haproxy, read_modes, read_relays
from holdfast.engines.edge.haproxy.relays import relay_unit, relayed_databases
from holdfast.engines.edge.haproxy.web import DRAINED_DIR, is_edge


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe of the router's statistics, which are read over a socket that only root may open.

    Depending on the host, further probes report the drained servers, the applications that are not open to visitors
    (`modes.py`), and the TLS relays (`relays.py`).
    """
    databases = routed_databases(context)
    backends = [f"sql_leader{database.suffix}" for database in databases if database.terms.all_write]
    request = http_request("http://localhost/;csv", address=STATISTICS_SOCKET)
    read_statistics = partial(read_haproxy, multi_writer_backends=backends)
    all_probes = [Probe("haproxy", request, read_statistics, (UNIT,), LOCAL_REQUEST_TIMEOUT_S)]
    if can_drain(context):
        all_probes.append(Probe("drained", host_state(listings={"drained": f"{DRAINED_DIR}/*"}), read_drained))
    if is_edge(context.spec, context.host):
        all_probes.append(Probe("modes", own_collector(__package__, modes_dir=MODES_DIR), read_modes))
    if units := tuple(map(relay_unit, relayed_databases(context.spec, context.host.name))):
        is_active_command = command("systemctl", "is-active", *units)
        all_probes.append(Probe("relays", is_active_command, partial(read_relays, units=units), units))
    return tuple(all_probes)


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspection of the router."""
    collect = Call(f"{__package__}.service.inspection:collect", {"admin_socket": ADMIN_SOCKET})
    return (Inspection(Stage.ROUTER, collect, call_of(read_router, host=context.host.name)),)
