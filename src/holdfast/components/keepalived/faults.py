"""What only this engine can suffer: adverts lost while all else passes, announcements nobody hears."""

from dataclasses import replace

from holdfast.components.injections import drop_packets, on_each_member, read_dropped
from holdfast.components.keepalived.build import INTERFACE_FILE, UNIT
from holdfast.model.component import Context
from holdfast.model.fault import Evidence, Fault, Injection, Milestone, Targets
from holdfast.model.probes import Output
from holdfast.model.quoting import shell

_TABLE = "holdfast_drill_announce"
# This engine's ARP packets do not pass the ARP filter of the kernel, so they are dropped where frames leave.
# Arguments: the file that names the interfaces, floating address, table.
_SILENCE = """
set -eu
device=$(sed -n 's/^.CARRIER=//p' "$1")
nft "add table netdev $3; delete table netdev $3; table netdev $3 { chain out {
    type filter hook egress device $device priority 0; policy accept;
    arp saddr ip $2 arp daddr ip $2 counter drop; }; };"
"""

MILESTONES = (Milestone("route", UNIT, r"Entering MASTER STATE"),)


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the faults of this engine."""
    known = {context.host.name: context for context in contexts}
    return (
        Fault(
            "keepalived-adverts",
            "drop the VRRP adverts between {hosts} and the other edge hosts, and nothing else",
            "vip_holder",
            "the address stays where it is: the holder answers the others in another way",
            "VRRP (protocol 112) is blocked between {hosts} and the other edge hosts, all else passes",
            lambda targets, _hypervisor: _deaf(known, targets),
            ("C11",),
        ),
        Fault(
            "keepalived-announcements",
            "let nobody hear it when {hosts} take the floating address over (no gratuitous ARP)",
            "everyone",
            "clients find the new holder as soon as their neighbour tables forget the old one",
            "the floating address moved, but neighbours still have the old holder's hardware address",
            on_each_member(known, _silence),
            ("C12",),
        ),
    )


def _deaf(known: dict[str, Context], targets: Targets) -> tuple[Injection, ...]:
    return tuple(
        _unheard_by(name, senders, name in targets.hosts)
        for name in known
        if (senders := _unheard(known, targets, name))
    )


def _unheard_by(host: str, senders: tuple[str, ...], holds: bool) -> Injection:
    rules = tuple(f"ip saddr {sender} ip protocol 112 counter drop" for sender in senders)
    made = drop_packets(host, "adverts", rules, ())
    # As long as one host holds the address nobody else sends adverts: there may be nothing to drop.
    return replace(made, evidence=tuple(replace(each, read=read_rules) for each in made.evidence)) if holds else made


def read_rules(output: Output) -> str:
    """Read a table whose rules may have nothing to drop: they must be there."""
    there = output.exit_code == 0 and '"rule"' in output.stdout
    return read_dropped(output) or ("no other host sends adverts" if there else "")


def _unheard(known: dict[str, Context], targets: Targets, host: str) -> tuple[str, ...]:
    """Return whose adverts a host shall not hear: all others' if it is a target itself, else those of the targets."""
    return tuple(
        context.host.address for name, context in known.items() if name != host and {name, host} & set(targets.hosts)
    )


def _silence(context: Context) -> Injection:
    vip = context.spec.entry.vip or ""
    heal = ("nft", f"add table netdev {_TABLE}; delete table netdev {_TABLE}")
    inject = shell(_SILENCE, INTERFACE_FILE, vip, _TABLE)
    shown = Evidence(("nft", "--json", "list", "table", "netdev", _TABLE), read_silence)
    return Injection(context.host.name, (inject,), (heal,), (shown,))


def read_silence(output: Output) -> str:
    """Read the table: it must be there. Hosts that do not take the address over have nothing to announce."""
    return read_dropped(output) or (
        "no announcement leaves" if output.exit_code == 0 and _TABLE in output.stdout else ""
    )
