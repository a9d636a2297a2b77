"""Routes and firewall rules of the simulated provider's router, as input for `ip -batch` and `nft -f`.

Loading the routes and rules is idempotent. Address translation is stateless, as at real providers: when a floating
address moves, the packets of existing connections follow it.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import permutations

from holdfast.testing.lab.plan import (
    LabPlan,
    MachinePlan,
    Topology,
    bridge_name,
    find_network,
    gateway,
    router_name,
    short_hash,
)
from holdfast.testing.lab.topology import (
    METADATA_ADDRESS,
    OUTSIDE_ADDRESS,
    OUTSIDE_GATEWAY,
    PUBLIC_BRIDGE,
    all_interfaces,
    anchor_address,
    machine_interfaces,
    plan_uplink,
    private_networks,
    simulated_addresses,
)

UPLINK, OUTSIDE_LINK = "uplink", "outside"
# The number of the routing table for packets between sites.
INTER_SITE_TABLE = 100


def bridge_mtus(plan: LabPlan) -> dict[str, int]:
    """Return the MTU of each of the provider's bridges, by bridge name."""
    return {interface.bridge: interface.mtu for interface in all_interfaces(plan)}


def route_commands(plan: LabPlan) -> list[str]:
    """Return `ip` commands for the provider's addresses and routes. Addresses without a host route use the uplink."""
    uplink_plan = plan_uplink(plan)
    lines = [
        *(f"link set {name} up" for name in ("lo", UPLINK, OUTSIDE_LINK)),
        *(f"link set {name} mtu {mtu} up" for name, mtu in bridge_mtus(plan).items()),
        f"address replace {METADATA_ADDRESS}/32 dev lo",
        f"address replace {OUTSIDE_GATEWAY}/30 dev {OUTSIDE_LINK}",
        f"address replace {uplink_plan.machines[0].address}/30 dev {UPLINK}",
        f"route replace default via {gateway(uplink_plan)}",
    ]
    for interface in all_interfaces(plan):
        lines += [f"address replace {router}/32 dev {interface.bridge}" for router in interface.routers]
        if interface.gateway:
            for address in interface.ip_addresses:
                lines.append(f"route replace {address} dev {interface.bridge} src {interface.gateway}")
    if plan.topology is Topology.LAYER2:
        router = machine_interfaces(plan, plan.machines[0])[0].gateway
        lines += [f"route replace {floating} dev {PUBLIC_BRIDGE} src {router}" for floating in plan.reserved]
    return list(dict.fromkeys(lines))


def outside_route_commands() -> list[str]:
    """Return `ip` commands that give the outside namespace its address and default route."""
    return [
        "link set lo up",
        "link set eth0 up",
        f"address replace {OUTSIDE_ADDRESS}/30 dev eth0",
        f"route replace default via {OUTSIDE_GATEWAY}",
    ]


def site_route_commands(plan: LabPlan) -> list[str]:
    """Return `ip` commands that route packets between two sites through `testing/lab/router.py`."""
    rule_commands = [
        f"rule add from {source.public} to {target.public} "
        f"iif {bridge_name(plan.name)} table {INTER_SITE_TABLE} priority 1"
        for source, target in permutations(plan.machines, 2)
        if find_network(plan, source) != find_network(plan, target)
    ]
    return [*rule_commands, f"route replace default dev {router_name(plan.name)} table {INTER_SITE_TABLE}"]


def render_firewall(plan: LabPlan) -> str:
    """Return the provider's nftables rules.

    The outside namespace cannot reach private addresses. Packets for the lab's public addresses never reach the
    internet. Machines can send only from their own addresses.
    """
    private_set, private_bridge = _render_set(private_networks(plan)), bridge_name(plan.name)
    forward_rules = [
        f'oifname "{UPLINK}" ip daddr {private_set} drop',
        f'oifname {{ "{UPLINK}", "{OUTSIDE_LINK}" }} ip saddr {private_set} drop',
        f'iifname "{UPLINK}" ct state != {{ established, related }} drop',
        # This computer's internet connection may have a smaller MTU than the provider's network.
        f'oifname "{UPLINK}" tcp flags syn tcp option maxseg size set rt mtu',
    ]
    if PUBLIC_BRIDGE in bridge_mtus(plan):
        forward_rules += [
            f'iifname "{private_bridge}" oifname != "{private_bridge}" drop',
            f'iifname != "{private_bridge}" oifname "{private_bridge}" drop',
        ]
    chains = {
        "filter hook prerouting priority raw": [f'iifname "{OUTSIDE_LINK}" ip daddr {private_set} drop'],
        "filter hook forward priority filter": forward_rules,
        "nat hook postrouting priority srcnat": [f'oifname "{UPLINK}" masquerade'],
        # The router's own replies bypass the forward chain, and packets that belong to no connection are not
        # masqueraded. These rules keep both from leaking to the internet.
        "filter hook postrouting priority srcnat + 1": [
            f'oifname "{UPLINK}" ip daddr {_render_set(simulated_addresses(plan))} drop',
            f'oifname "{UPLINK}" ip saddr != {plan_uplink(plan).machines[0].address} drop',
        ],
    }
    translated_machines = plan.machines if plan.topology is Topology.NAT else ()
    private_by_public = {machine.public: machine.address for machine in translated_machines}
    return (
        _render_table("ip provider", chains)
        + _render_table("bridge provider", {"filter hook prerouting priority filter": _anti_spoofing_rules(plan)})
        + _render_nat_table(plan, "ip one_to_one", private_by_public)
    )


def _anti_spoofing_rules(plan: LabPlan) -> Iterator[str]:
    """Yield rules that let each interface send only from its assigned addresses.

    A public interface may also send from the floating addresses, unless the provider translates those addresses.
    """
    if plan.topology is Topology.LAYER2:
        return
    for machine in plan.machines:
        for interface in machine_interfaces(plan, machine):
            is_public = machine.public in interface.ip_addresses
            is_floating_translated = bool(anchor_address(plan, machine))
            floating_addresses = plan.reserved if is_public and not is_floating_translated else ()
            allowed_set = _render_set((*interface.ip_addresses, *floating_addresses))
            yield f'iifname "{interface.link}" ip saddr != {allowed_set} drop'
            yield f'iifname "{interface.link}" arp saddr ip != {allowed_set} drop'


def floating_move_command(plan: LabPlan, floating: str, machine: MachinePlan) -> tuple[tuple[str, ...], str]:
    """Return the argv and stdin of the command that routes a floating address to a machine."""
    if target := anchor_address(plan, machine):
        return ("nft", "-f", "-"), _render_nat_table(plan, f"ip floating_{short_hash(floating)}", {floating: target})
    bridge = machine_interfaces(plan, machine)[0].bridge
    return ("ip", "route", "replace", floating, "via", machine.public, "dev", bridge, "onlink"), ""


def _render_nat_table(plan: LabPlan, table: str, private_by_public: Mapping[str, str]) -> str:
    """Return a table for stateless NAT.

    Source addresses are rewritten before connection tracking, and destination addresses after it.
    """
    internal_addresses = _render_set((*private_networks(plan), METADATA_ADDRESS))
    outbound = [
        f"ip saddr {private} ip daddr != {internal_addresses} ip saddr set {public}"
        for public, private in private_by_public.items()
    ]
    inbound = [f"ip daddr {public} ip daddr set {private}" for public, private in private_by_public.items()]
    chains = {"filter hook prerouting priority raw": outbound, "filter hook prerouting priority filter": inbound}
    return _render_table(table, chains)


def _render_table(name: str, chains: Mapping[str, Iterable[str]]) -> str:
    lines = [f"table {name}", f"delete table {name}", f"table {name} {{"]
    for number, (chain_type, rules) in enumerate(chains.items()):
        lines += [f"  chain c{number} {{", f"    type {chain_type};", *(f"    {rule}" for rule in rules), "  }"]
    return "\n".join([*lines, "}\n"])


def _render_set(members: Iterable[str]) -> str:
    return f"{{ {', '.join(members)} }}"
