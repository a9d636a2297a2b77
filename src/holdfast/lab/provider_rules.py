"""Routes and firewall rules of the simulated provider's router, as input for `ip -batch` and `nft -f`. Pure.

Loading them is idempotent. Address translation is stateless, as at real providers: when a floating address moves,
the packets of existing connections follow it.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import permutations

from holdfast.lab.plan import (
    LabPlan,
    MachinePlan,
    Topology,
    bridge_name,
    gateway,
    network_of,
    router_name,
    short_hash,
)
from holdfast.lab.topology import (
    METADATA,
    OUTSIDE,
    OUTSIDE_GATEWAY,
    PUBLIC_BRIDGE,
    Card,
    anchor,
    cards,
    imitated,
    private_networks,
    uplink,
)

UPLINK, TO_OUTSIDE = "uplink", "outside"
BETWEEN_SITES = 100


def bridges(plan: LabPlan) -> dict[str, int]:
    """Return the MTU of each of the provider's bridges, by bridge name."""
    return {interface.bridge: interface.mtu for interface in _all_cards(plan)}


def routes(plan: LabPlan) -> list[str]:
    """Return `ip` commands for the provider's addresses and routes. Addresses without a host route use the uplink."""
    uplink_plan = uplink(plan)
    lines = [
        *(f"link set {name} up" for name in ("lo", UPLINK, TO_OUTSIDE)),
        *(f"link set {name} mtu {mtu} up" for name, mtu in bridges(plan).items()),
        f"address replace {METADATA}/32 dev lo",
        f"address replace {OUTSIDE_GATEWAY}/30 dev {TO_OUTSIDE}",
        f"address replace {uplink_plan.machines[0].address}/30 dev {UPLINK}",
        f"route replace default via {gateway(uplink_plan)}",
    ]
    for interface in _all_cards(plan):
        lines += [f"address replace {router}/32 dev {interface.bridge}" for router in interface.routers]
        lines += [
            f"route replace {address} dev {interface.bridge} src {interface.routers[0]}"
            for address in interface.own
            if interface.routers
        ]
    if plan.topology is Topology.LAYER2:
        router = cards(plan, plan.machines[0])[0].gateway
        lines += [f"route replace {floating} dev {PUBLIC_BRIDGE} src {router}" for floating in plan.reserved]
    return list(dict.fromkeys(lines))


def outside_routes() -> list[str]:
    """Return `ip` commands that give the outside namespace its address and default route."""
    return [
        "link set lo up",
        "link set eth0 up",
        f"address replace {OUTSIDE}/30 dev eth0",
        f"route replace default via {OUTSIDE_GATEWAY}",
    ]


def site_routes(plan: LabPlan) -> list[str]:
    """Return `ip` commands that route packets between two sites through `lab/router.py`."""
    return [
        f"rule add from {source.public} to {target.public} "
        f"iif {bridge_name(plan.name)} table {BETWEEN_SITES} priority 1"
        for source, target in permutations(plan.machines, 2)
        if network_of(plan, source) != network_of(plan, target)
    ] + [f"route replace default dev {router_name(plan.name)} table {BETWEEN_SITES}"]


def firewall(plan: LabPlan) -> str:
    """Return the provider's nftables rules.

    The outside cannot reach private addresses, simulated addresses never reach the internet, and machines can send
    only from their own addresses.
    """
    private, private_bridge = _set(private_networks(plan)), bridge_name(plan.name)
    forward = [
        f'oifname "{UPLINK}" ip daddr {private} drop',
        f'oifname {{ "{UPLINK}", "{TO_OUTSIDE}" }} ip saddr {private} drop',
        f'iifname "{UPLINK}" ct state != {{ established, related }} drop',
        # This computer's internet connection may have a smaller MTU than the provider's network.
        f'oifname "{UPLINK}" tcp flags syn tcp option maxseg size set rt mtu',
    ]
    if PUBLIC_BRIDGE in bridges(plan):
        forward += [
            f'iifname "{private_bridge}" oifname != "{private_bridge}" drop',
            f'iifname != "{private_bridge}" oifname "{private_bridge}" drop',
        ]
    chains = {
        "filter hook prerouting priority raw": [f'iifname "{TO_OUTSIDE}" ip daddr {private} drop'],
        "filter hook forward priority filter": forward,
        "nat hook postrouting priority srcnat": [f'oifname "{UPLINK}" masquerade'],
        # The router's own replies bypass the forward chain, and packets outside a connection are not masqueraded.
        "filter hook postrouting priority srcnat + 1": [
            f'oifname "{UPLINK}" ip daddr {_set(imitated(plan))} drop',
            f'oifname "{UPLINK}" ip saddr != {uplink(plan).machines[0].address} drop',
        ],
    }
    one_to_one = {machine.public: machine.address for machine in plan.machines if plan.topology is Topology.NAT}
    return "".join(
        (
            _table("ip provider", chains),
            _table("bridge provider", {"filter hook prerouting priority filter": list(_against_spoofing(plan))}),
            _translation(plan, "ip one_to_one", one_to_one),
        )
    )


def _against_spoofing(plan: LabPlan) -> Iterator[str]:
    """Yield rules that limit each interface to its assigned addresses and any untranslated floating addresses."""
    for machine in plan.machines if plan.topology is not Topology.LAYER2 else ():
        for interface in cards(plan, machine):
            floating = plan.reserved if machine.public in interface.own and not anchor(plan, machine) else ()
            allowed = _set((*interface.own, *floating))
            yield f'iifname "{interface.link}" ip saddr != {allowed} drop'
            yield f'iifname "{interface.link}" arp saddr ip != {allowed} drop'


def move(plan: LabPlan, floating: str, machine: MachinePlan) -> tuple[tuple[str, ...], str]:
    """Return the argv and stdin of the command that routes a floating address to a machine."""
    if target := anchor(plan, machine):
        return ("nft", "-f", "-"), _translation(plan, f"ip floating_{short_hash(floating)}", {floating: target})
    bridge = cards(plan, machine)[0].bridge
    return ("ip", "route", "replace", floating, "via", machine.public, "dev", bridge, "onlink"), ""


def _translation(plan: LabPlan, table: str, private_by_public: Mapping[str, str]) -> str:
    """Return a table for stateless NAT. The source is rewritten before connection tracking, the destination after."""
    internal_addresses = _set((*private_networks(plan), METADATA))
    outbound = [
        f"ip saddr {private} ip daddr != {internal_addresses} ip saddr set {public}"
        for public, private in private_by_public.items()
    ]
    inbound = [f"ip daddr {public} ip daddr set {private}" for public, private in private_by_public.items()]
    chains = {"filter hook prerouting priority raw": outbound, "filter hook prerouting priority filter": inbound}
    return _table(table, chains)


def _table(name: str, chains: Mapping[str, list[str]]) -> str:
    lines = [f"table {name}", f"delete table {name}", f"table {name} {{"]
    for number, (chain_type, rules) in enumerate(chains.items()):
        lines += [f"  chain c{number} {{", f"    type {chain_type};", *(f"    {rule}" for rule in rules), "  }"]
    return "\n".join([*lines, "}\n"])


def _set(members: Iterable[str]) -> str:
    return f"{{ {', '.join(members)} }}"


def _all_cards(plan: LabPlan) -> list[Card]:
    return [interface for machine in plan.machines for interface in cards(plan, machine)]
