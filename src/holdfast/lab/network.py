"""The lab's network: one bridge, and a way out to the package registry."""

import ipaddress
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from holdfast.lab import namespaces, router
from holdfast.lab.computer import LABS, LINKS, STATE, Say, attempt, locked, program, run
from holdfast.lab.owner import folder_of
from holdfast.lab.plan import (
    LabError,
    LabPlan,
    bridge_mac,
    bridge_name,
    gateway,
    link_name,
    networks,
    prefix_length,
    public_link_name,
    router_name,
    table_name,
)

IP_FORWARD = Path("/proc/sys/net/ipv4/ip_forward")
# What ip_forward was before the first lab; put back by the last one.
IP_FORWARD_BEFORE = STATE / "ip_forward.before"
DEFAULT_MTU = 1500
RESOLVERS = (Path("/etc/resolv.conf"), Path("/run/systemd/resolve/resolv.conf"))


def ensure(plan: LabPlan, say: Say) -> None:
    """Make what is missing of the bridge, its address and the way out. Raises LabError on an overlap."""
    with locked("network", say):
        refuse_overlap(plan)
        _ensure_bridge(plan)
        _ensure_way_out(plan)
        if plan.other_networks:
            router.ensure(plan)


def remove(lab: str, say: Say) -> None:
    """Remove the bridge and the way out of `lab`, whatever is there of them."""
    with locked("network", say):
        router.remove(lab)
        remove_link(bridge_name(lab))
        attempt(["nft", "delete", "table", "ip", table_name(lab)])
        _close_forwarding(bridge_name(lab))
        if not any(path.name != lab for path in LABS.glob("*")):
            _restore_forwarding()


def unplug(lab: str, hosts: Sequence[str]) -> None:
    """Take the cables of machines down, all within a millisecond or so; deleting one takes far longer."""
    _with_cables(lab, hosts, "link set {} down\n")


def remove_cables(lab: str, hosts: Sequence[str]) -> None:
    """Delete what is there of the cables of machines."""
    if namespaces.at_cables(lab):
        _with_cables(lab, hosts, "link delete {}\n")
    for host in hosts:
        remove_link(link_name(lab, host))


def _with_cables(lab: str, hosts: Sequence[str], line: str) -> None:
    there = namespaces.at_cables(lab)
    ends = [name(lab, host) for host in hosts for name in ((link_name, public_link_name) if there else (link_name,))]
    attempt([*there, "ip", "-force", "-batch", "-"], "".join(map(line.format, ends)))


def remove_link(name: str) -> None:
    """Delete a network interface if it is there."""
    if LINKS.joinpath(name).exists():
        attempt(["ip", "link", "delete", name])


def refuse_overlap(plan: LabPlan) -> None:
    """Raise LabError when an interface of this computer already has addresses of the lab's network."""
    for name, taken in overlaps(plan, json.loads(run(["ip", "-json", "-4", "address"]))):
        raise LabError(
            f"network {' or '.join(networks(plan))} of lab {plan.name} overlaps {taken} on {_owner(name)}: "
            "give this cluster's hosts other addresses, or take that one down (there: holdfast lab down; "
            "make clean removes all labs)"
        )


def overlaps(plan: LabPlan, interfaces: list[dict[str, Any]]) -> list[tuple[str, str]]:
    """Interface and address of all that overlaps, out of what `ip -json address` prints."""
    own = [ipaddress.IPv4Network(network) for network in networks(plan)]
    found = []
    for interface in interfaces:
        for address in interface.get("addr_info", []):
            taken = ipaddress.IPv4Interface(f"{address['local']}/{address['prefixlen']}")
            if interface["ifname"] != bridge_name(plan.name) and any(map(taken.network.overlaps, own)):
                found.append((interface["ifname"], str(taken)))
    return found


def _owner(interface: str) -> str:
    for place in LABS.glob("*"):
        if bridge_name(place.name) == interface:
            folder = folder_of(place)
            whose = f", which belongs to {folder}" if folder else ""
            return f"the network of lab {place.name} (interface {interface}){whose}"
    return f"interface {interface}"


def _ensure_bridge(plan: LabPlan) -> None:
    bridge = bridge_name(plan.name)
    if not LINKS.joinpath(bridge).exists():
        run(["ip", "link", "add", bridge, "address", bridge_mac(plan.name), "type", "bridge"])
    run(["ip", "link", "set", bridge, "mtu", str(uplink_mtu()), "up"])
    for network in networks(plan):
        run(["ip", "address", "replace", f"{gateway(plan, network)}/{prefix_length(network)}", "dev", bridge])


def uplink_mtu() -> int:
    """The MTU of the way out in bytes: a larger one in the machines would lose big packets."""
    routes = json.loads(run(["ip", "-json", "-4", "route", "show", "default"]))
    mtus = [int(LINKS.joinpath(route["dev"], "mtu").read_text()) for route in routes if "dev" in route]
    return min([DEFAULT_MTU, *mtus])


def _ensure_way_out(plan: LabPlan) -> None:
    if not IP_FORWARD_BEFORE.exists():
        IP_FORWARD_BEFORE.write_text(IP_FORWARD.read_text())
    IP_FORWARD.write_text("1\n")
    run(["nft", "-f", "-"], stdin=nft_rules(plan))
    _open_forwarding(bridge_name(plan.name))


def nft_rules(plan: LabPlan) -> str:
    """The lab's table, written so that loading it twice is the same as once.

    Machines reach the outside only for what installing software needs: names, the time, and the web. So they cannot
    reach a mail server, an SFTP storage or a database of production, whatever their applications are told.
    """
    table = table_name(plan.name)
    between_sites = [f'oifname "{router_name(plan.name)}" accept'] if plan.other_networks else []
    outward = [f'ip saddr {network} oifname != "{bridge_name(plan.name)}" masquerade' for network in networks(plan)]
    return f"""
table ip {table}
delete table ip {table}
table ip {table} {{
  chain way_out {{
    type nat hook postrouting priority srcnat;
    {"; ".join(between_sites + outward)}
  }}
  chain downloads_only {{
    type filter hook forward priority filter;
    iifname != "{bridge_name(plan.name)}" accept
    oifname {{ "{bridge_name(plan.name)}", "{router_name(plan.name)}" }} accept
    tcp dport {{ 53, 80, 443 }} accept
    tcp dport {{ 3128, 3142, 5000, 8080 }} accept comment "proxies and registries"
    udp dport {{ 53, 123 }} accept
    meta l4proto != icmp ct state new counter reject with icmp type admin-prohibited
  }}
}}
"""


def _open_forwarding(bridge: str) -> None:
    """Docker and ufw drop what they do not know, between machines too: accept what crosses the lab's bridge."""
    if not program("iptables") or "-P FORWARD DROP" not in attempt(["iptables", "-S", "FORWARD"]).stdout:
        return
    _close_forwarding(bridge)
    for rule in _forward_rules(bridge):
        run(["iptables", "--wait", "-I", "FORWARD", *rule])


def _close_forwarding(bridge: str) -> None:
    if program("iptables"):
        for rule in _forward_rules(bridge):
            while attempt(["iptables", "--wait", "-D", "FORWARD", *rule]).returncode == 0:
                pass


def _forward_rules(bridge: str) -> tuple[list[str], list[str]]:
    return ["-i", bridge, "-j", "ACCEPT"], ["-o", bridge, "-j", "ACCEPT"]


def _restore_forwarding() -> None:
    if IP_FORWARD_BEFORE.exists():
        IP_FORWARD.write_text(IP_FORWARD_BEFORE.read_text())
        IP_FORWARD_BEFORE.unlink()


def resolv_conf() -> str:
    """A resolv.conf for machines: this computer's, without resolvers that only it can reach."""
    candidates = [reachable(path.read_text()) for path in RESOLVERS if path.exists()]
    usable = [lines for lines in candidates if any(line.startswith("nameserver") for line in lines)]
    return "\n".join(usable[0] if usable else []) + "\n"


def reachable(text: str) -> list[str]:
    """The lines of a resolv.conf without the resolvers on the loopback."""
    return [line for line in text.splitlines() if not line.startswith(("nameserver 127.", "nameserver ::1"))]
