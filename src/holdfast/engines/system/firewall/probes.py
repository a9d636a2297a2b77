"""Probes that check whether the firewall's tables are loaded in the kernel."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection, Stage
from holdfast.core.contract.probes import Probe, call_of, command, host_state
from holdfast.engines.system.firewall.build import NFT, OUTGOING_TABLE, UNIT
from holdfast.engines.system.firewall.inspection import read_foreign_rules
from holdfast.engines.system.firewall.readings import LOCKOUT_MARKER, RELOADED_MARKER, read_outgoing, read_table


def probes(context: Context) -> tuple[Probe, ...]:
    """Return probes that query the kernel, not the unit: another program may have flushed all tables."""
    list_chain = (NFT, "list", "chain", "inet")
    markers = {"lockout": LOCKOUT_MARKER, "reloaded": RELOADED_MARKER}
    collector = host_state(listings=markers, outputs={"chain": (*list_chain, "holdfast", "input")})
    table_probe = Probe("table", collector, read_table, units=(UNIT,))
    outgoing_probe = Probe("outgoing", command(*list_chain, OUTGOING_TABLE, "output"), read_outgoing, units=(UNIT,))
    return (table_probe, outgoing_probe) if context.egress.allowed else (table_probe,)


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspection of the kernel's rules."""
    collector = command(NFT, "--terse", "--stateless", "list", "ruleset")
    return (Inspection(Stage.HOST, collector, call_of(read_foreign_rules, host=context.host.name)),)
