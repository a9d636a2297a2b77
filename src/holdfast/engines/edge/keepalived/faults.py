"""Faults specific to keepalived: dropped VRRP advertisements (adverts), and dropped gratuitous ARP."""

from dataclasses import replace

from holdfast.common.quoting import shell_argv
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import Evidence, Fault, Injection, Milestone, Targets
from holdfast.core.contract.probes import Output
from holdfast.engines.edge.keepalived.build import INTERFACE_FILE, UNIT, VRRP_PROTOCOL
from holdfast.engines.fault_injections import drop_packets, on_each_member, read_dropped_packets

_TABLE = "holdfast_drill_announce"
# keepalived's ARP packets bypass the kernel's ARP filter, so they are dropped at egress.
# Arguments: the file that names the network interfaces, the floating address, the name of the nft table.
_DROP_ANNOUNCEMENTS = """
set -eu
device=$(sed -n 's/^.CARRIER=//p' "$1")
nft "add table netdev $3; delete table netdev $3; table netdev $3 { chain out {
    type filter hook egress device $device priority 0; policy accept;
    arp saddr ip $2 arp daddr ip $2 counter drop; }; };"
"""

MILESTONES = (Milestone("route", UNIT, r"Entering MASTER STATE"),)


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the faults of this engine."""
    context_by_host = {context.host.name: context for context in contexts}
    return (
        Fault(
            name="keepalived-adverts",
            title="drop the VRRP adverts between {hosts} and the other edge hosts, and nothing else",
            target="vip_holder",
            promise="the address stays where it is: the holder still answers the other hosts' UDP queries",
            diagnosis="VRRP (protocol 112) is blocked between {hosts} and the other edge hosts; other traffic passes",
            injections=lambda targets, _hypervisor: _block_adverts(context_by_host, targets),
            codes=("C11",),
        ),
        Fault(
            name="keepalived-announcements",
            title="drop the gratuitous ARP that {hosts} send when they take over the floating address",
            target="everyone",
            promise="clients find the new holder as soon as their ARP caches forget the old one",
            diagnosis="the floating address moved, but neighbours still have the old holder's hardware address",
            injections=on_each_member(context_by_host, _block_announcements),
            codes=("C12",),
        ),
    )


def _block_adverts(context_by_host: dict[str, Context], targets: Targets) -> tuple[Injection, ...]:
    injections = []
    for host in context_by_host:
        # A target drops the adverts of all other hosts, and any other host drops those of the targets.
        is_target = host in targets.hosts
        senders = (name for name in context_by_host if name != host and (is_target or name in targets.hosts))
        addresses = (context_by_host[name].host.address for name in senders)
        if rules := tuple(f"ip saddr {address} ip protocol {VRRP_PROTOCOL} counter drop" for address in addresses):
            injection = drop_packets(host, "adverts", incoming=rules, outgoing=())
            if is_target:
                # Only the holder sends adverts, so its own filter may have nothing to drop.
                evidence = replace(injection.evidence[0], read=read_advert_filter)
                injection = replace(injection, evidence=(evidence,))
            injections.append(injection)
    return tuple(injections)


def read_advert_filter(output: Output) -> str:
    """Report the dropped adverts. If there were none to drop, the existence of the rules is the evidence."""
    has_rules = output.exit_code == 0 and '"rule"' in output.stdout
    return read_dropped_packets(output) or ("no other host sends adverts" if has_rules else "")


def _block_announcements(context: Context) -> Injection:
    vip = context.spec.edge.vip or ""
    heal = ("nft", f"add table netdev {_TABLE}; delete table netdev {_TABLE}")
    inject = shell_argv(_DROP_ANNOUNCEMENTS, INTERFACE_FILE, vip, _TABLE)
    evidence = Evidence(("nft", "--json", "list", "table", "netdev", _TABLE), read_announcement_filter)
    return Injection(context.host.name, (inject,), (heal,), (evidence,))


def read_announcement_filter(output: Output) -> str:
    """Report the dropped gratuitous ARP. A standby sends none, so the existence of the nft table is evidence too."""
    has_table = output.exit_code == 0 and _TABLE in output.stdout
    return read_dropped_packets(output) or ("outgoing announcements are blocked" if has_table else "")
