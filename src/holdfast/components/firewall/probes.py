"""Probes for whether the firewall's tables are loaded in the kernel."""

from holdfast.components.firewall.build import NFT, OUTGOING_TABLE, UNIT
from holdfast.components.firewall.readings import (
    LOCKED_OUT,
    LOCKOUT_MARKER,
    RELOADED_MARKER,
    read_outgoing,
    read_table,
)
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command

# Prints the time at which the host reloaded a flushed firewall, if that was within the last day. Then it runs the
# command in its arguments.
_WITH_RELOAD = '[ ! -e "$0" ] || TZ=UTC find "$0" -mtime 0 -printf "reloaded %TF %TR UTC\\n"; exec "$@"'
_UNLESS_LOCKED_OUT = f"[ ! -e {LOCKOUT_MARKER} ] || exec echo {LOCKED_OUT}; "


def probes(context: Context) -> tuple[Probe, ...]:
    """Return probes that query the kernel, not the unit: another program may have flushed all tables."""
    list_chain = (NFT, "list", "chain", "inet")
    script = _UNLESS_LOCKED_OUT + _WITH_RELOAD
    table_probe = Probe(
        "table",
        command("sh", "-c", script, RELOADED_MARKER, *list_chain, "holdfast", "input"),
        read_table,
        units=(UNIT,),
    )
    outgoing_probe = Probe("outgoing", command(*list_chain, OUTGOING_TABLE, "output"), read_outgoing, units=(UNIT,))
    return (table_probe, outgoing_probe) if context.egress.allowed else (table_probe,)
