"""The lab's network: one bridge, and outbound access for downloading packages."""

import ipaddress
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from holdfast.testing.lab import namespaces, router
from holdfast.testing.lab.computer import INTERFACES_DIR, LABS, STATE, Say, find_program, locked, run, run_unchecked
from holdfast.testing.lab.owner import read_owner_folder
from holdfast.testing.lab.plan import (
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
# This file saves the original value of ip_forward, which is restored when the last lab is removed.
SAVED_IP_FORWARD = STATE / "ip_forward.before"
DEFAULT_MTU = 1500
RESOLV_CONF_FILES = (Path("/etc/resolv.conf"), Path("/run/systemd/resolve/resolv.conf"))


def ensure(plan: LabPlan, say: Say) -> None:
    """Set up the bridge, its addresses and outbound NAT, where missing. Raises LabError if networks overlap."""
    with locked("network", say):
        refuse_overlap(plan)
        _ensure_bridge(plan)
        _ensure_outbound_nat(plan)
        if plan.other_networks:
            router.ensure_router(plan)


def remove(lab: str, say: Say) -> None:
    """Remove the bridge and the outbound NAT of `lab`, where they exist."""
    with locked("network", say):
        router.remove_router(lab)
        remove_link(bridge_name(lab))
        run_unchecked(["nft", "delete", "table", "ip", table_name(lab)])
        _remove_iptables_rules(bridge_name(lab))
        is_last_lab = all(path.name == lab for path in LABS.glob("*"))
        if is_last_lab:
            _restore_ip_forward()


def set_links_down(lab: str, hosts: Sequence[str]) -> None:
    """Set the links of machines down, all within about a millisecond. Deleting them would take far longer."""
    _run_on_links(lab, hosts, "link set {} down\n")


def remove_machine_links(lab: str, hosts: Sequence[str]) -> None:
    """Delete the links of machines, where they exist."""
    _run_on_links(lab, hosts, "link delete {}\n")


def _run_on_links(lab: str, hosts: Sequence[str], command_template: str) -> None:
    namespace_prefix = namespaces.links_prefix(lab)
    links = []
    for host in hosts:
        links.append(link_name(lab, host))
        if namespace_prefix:
            links.append(public_link_name(lab, host))
    run_unchecked([*namespace_prefix, "ip", "-force", "-batch", "-"], "".join(map(command_template.format, links)))


def remove_link(name: str) -> None:
    """Delete a network interface if it exists."""
    if INTERFACES_DIR.joinpath(name).exists():
        run_unchecked(["ip", "link", "delete", name])


def refuse_overlap(plan: LabPlan) -> None:
    """Raise LabError if an interface of this computer already has an address in the lab's network."""
    if overlaps := find_overlaps(plan, json.loads(run(["ip", "-json", "-4", "address"]))):
        name, address = overlaps[0]
        raise LabError(
            f"network {' or '.join(networks(plan))} of lab {plan.name} overlaps {address} "
            f"on {_describe_interface(name)}: give this cluster's hosts other addresses, or remove that network "
            "(for a lab, run `holdfast lab down` in its folder; `make clean` removes all labs)"
        )


def find_overlaps(plan: LabPlan, interfaces: list[dict[str, Any]]) -> list[tuple[str, str]]:
    """Return the (interface, address) pairs that overlap the lab's networks, given `ip -json address` output."""
    lab_networks = [ipaddress.IPv4Network(network) for network in networks(plan)]
    overlaps = []
    for interface in interfaces:
        for address in interface.get("addr_info", []):
            interface_address = ipaddress.IPv4Interface(f"{address['local']}/{address['prefixlen']}")
            is_lab_bridge = interface["ifname"] == bridge_name(plan.name)
            if not is_lab_bridge and any(map(interface_address.network.overlaps, lab_networks)):
                overlaps.append((interface["ifname"], str(interface_address)))
    return overlaps


def _describe_interface(interface: str) -> str:
    for lab_dir in LABS.glob("*"):
        if bridge_name(lab_dir.name) == interface:
            folder = read_owner_folder(lab_dir)
            owner_suffix = f", which belongs to {folder}" if folder else ""
            return f"the network of lab {lab_dir.name} (interface {interface}){owner_suffix}"
    return f"interface {interface}"


def _ensure_bridge(plan: LabPlan) -> None:
    bridge = bridge_name(plan.name)
    if not INTERFACES_DIR.joinpath(bridge).exists():
        run(["ip", "link", "add", bridge, "address", bridge_mac(plan.name), "type", "bridge"])
    run(["ip", "link", "set", bridge, "mtu", str(uplink_mtu()), "up"])
    for network in networks(plan):
        run(["ip", "address", "replace", f"{gateway(plan, network)}/{prefix_length(network)}", "dev", bridge])


def uplink_mtu() -> int:
    """Return the MTU of this computer's default route in bytes, but at most `DEFAULT_MTU`.

    If the machines had a larger MTU, they would lose big packets.
    """
    routes = json.loads(run(["ip", "-json", "-4", "route", "show", "default"]))
    mtus = [int(INTERFACES_DIR.joinpath(route["dev"], "mtu").read_text()) for route in routes if "dev" in route]
    return min([DEFAULT_MTU, *mtus])


def _ensure_outbound_nat(plan: LabPlan) -> None:
    if not SAVED_IP_FORWARD.exists():
        SAVED_IP_FORWARD.write_text(IP_FORWARD.read_text())
    IP_FORWARD.write_text("1\n")
    run(["nft", "-f", "-"], stdin=nft_rules(plan))
    _add_iptables_rules(bridge_name(plan.name))


def nft_rules(plan: LabPlan) -> str:
    """Return the lab's nft table. Loading it is idempotent.

    Outbound traffic is limited to the services needed to install software: DNS, NTP and the web. Machines therefore
    cannot reach a production mail server, SFTP storage or database, however their applications are configured.
    """
    table = table_name(plan.name)
    between_sites = [f'oifname "{router_name(plan.name)}" accept'] if plan.other_networks else []
    masquerade_rules = [
        f'ip saddr {network} oifname != "{bridge_name(plan.name)}" masquerade' for network in networks(plan)
    ]
    return f"""
table ip {table}
delete table ip {table}
table ip {table} {{
  chain way_out {{
    type nat hook postrouting priority srcnat;
    {"; ".join(between_sites + masquerade_rules)}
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


def _add_iptables_rules(bridge: str) -> None:
    """Make iptables accept forwarded traffic on the lab's bridge, where that is necessary.

    It is necessary if the FORWARD policy is DROP, which drops even the packets between machines. It is also necessary
    if Docker or ufw is installed, because they set that policy whenever they start.
    """
    if not find_program("iptables"):
        return
    is_dropping = "-P FORWARD DROP" in run_unchecked(["iptables", "-S", "FORWARD"]).stdout
    if not (is_dropping or find_program("dockerd") or find_program("ufw")):
        return
    _remove_iptables_rules(bridge)
    for rule in _iptables_rules(bridge):
        run(["iptables", "--wait", "-I", "FORWARD", *rule])


def _remove_iptables_rules(bridge: str) -> None:
    if find_program("iptables"):
        for rule in _iptables_rules(bridge):
            while run_unchecked(["iptables", "--wait", "-D", "FORWARD", *rule]).returncode == 0:
                pass


def _iptables_rules(bridge: str) -> tuple[list[str], list[str]]:
    return ["-i", bridge, "-j", "ACCEPT"], ["-o", bridge, "-j", "ACCEPT"]


def _restore_ip_forward() -> None:
    if SAVED_IP_FORWARD.exists():
        IP_FORWARD.write_text(SAVED_IP_FORWARD.read_text())
        SAVED_IP_FORWARD.unlink()


def resolv_conf() -> str:
    """Return this computer's resolv.conf, without the resolvers that the machines cannot reach."""
    candidates = [without_loopback_resolvers(path.read_text()) for path in RESOLV_CONF_FILES if path.exists()]
    usable_configs = [lines for lines in candidates if any(line.startswith("nameserver") for line in lines)]
    return "\n".join(usable_configs[0] if usable_configs else []) + "\n"


def without_loopback_resolvers(text: str) -> list[str]:
    """Return the lines of a resolv.conf, omitting loopback resolvers."""
    return [line for line in text.splitlines() if not line.startswith(("nameserver 127.", "nameserver ::1"))]
