"""Health of a router: whom it would send the next connection to."""

from functools import partial

from holdfast.components.haproxy.build import STATISTICS, UNIT, routed_databases
from holdfast.components.haproxy.readings import read_drained, read_haproxy, read_relays
from holdfast.components.haproxy.relays import relayed, unit
from holdfast.components.haproxy.web import DRAINED, is_edge
from holdfast.model.component import Context
from holdfast.model.probes import REQUEST_S, Probe


def probes(context: Context) -> tuple[Probe, ...]:
    """Ask the router's own statistics, over a socket that only root may open."""
    argv = ("curl", "-sS", "--unix-socket", STATISTICS, "http://localhost/;csv")
    drained = Probe("drained", ("sh", "-c", f"ls -A {DRAINED} 2>/dev/null; echo listed"), read_drained)
    all_write = [f"sql_leader{each.own}" for each in routed_databases(context) if each.all_write]
    own = Probe("haproxy", argv, partial(read_haproxy, all_write=all_write), (UNIT,), REQUEST_S)
    found = (own, drained) if is_edge(context.spec, context.host) else (own,)
    if units := tuple(map(unit, relayed(context.spec, context.host.name))):
        return (*found, Probe("relays", ("systemctl", "is-active", *units), partial(read_relays, units=units), units))
    return found
