"""Render the files that a hosting provider's image adds to a machine: network configuration and cloud-init."""

import json

from holdfast.testing.lab.plan import LabPlan, MachinePlan, Topology
from holdfast.testing.lab.topology import NetworkInterface, machine_interfaces

# The packages that any of the topologies needs. Installing all of them lets every topology use the same image.
PACKAGES = ("cloud-init", "ifupdown", "netplan.io")
IFUPDOWN_TOPOLOGIES = (Topology.ROUTED, Topology.LAYER2)
CLOUD_INIT_UNITS = ("cloud-init-main", "cloud-init-local", "cloud-init-network", "cloud-config", "cloud-final")
CLOUD_INIT_SEED_DIR = "var/lib/cloud/seed/nocloud"
# Enable only the cloud-init modules that change a server at every boot. The lab itself sets up keys, users,
# interfaces and disks.
CLOUD_CONFIG = """\
datasource_list: [NoCloud]
network: {config: disabled}
cloud_init_modules: [set_hostname, update_hostname, update_etc_hosts]
cloud_config_modules: []
cloud_final_modules: []
"""


def guest_files(plan: LabPlan, machine: MachinePlan) -> dict[str, str]:
    """Return the contents of each file, by path relative to the machine's root."""
    interfaces = machine_interfaces(plan, machine)
    if plan.topology in IFUPDOWN_TOPOLOGIES:
        network_files = {"etc/network/interfaces.d/50-cloud-init": "\n".join(map(render_stanza, interfaces))}
    else:
        network_files = {"etc/netplan/50-cloud-init.yaml": render_netplan(interfaces)}
    return network_files | {
        "etc/cloud/cloud.cfg.d/99-lab.cfg": CLOUD_CONFIG,
        f"{CLOUD_INIT_SEED_DIR}/meta-data": f'instance-id: "{machine.name}"\nlocal-hostname: "{machine.name}"\n',
        # User data takes precedence over all configuration files on the server.
        f"{CLOUD_INIT_SEED_DIR}/user-data": "#cloud-config\nmanage_etc_hosts: true\n",
    }


def guest_symlinks(plan: LabPlan) -> dict[str, str]:
    """Return the symlinks that enable or mask units, as a map from path to target.

    Units must be enabled here because the lab's image has nearly all units disabled.
    """
    symlinks = dict(_wants_symlink("cloud-init.target", unit) for unit in CLOUD_INIT_UNITS)
    if plan.topology in IFUPDOWN_TOPOLOGIES:
        symlinks |= dict(
            _wants_symlink(target, "networking") for target in ("multi-user.target", "network-online.target")
        )
        # Mask this unit. It would wait two minutes for an interface that networkd manages, and here there is none.
        symlinks["etc/systemd/system/systemd-networkd-wait-online.service"] = "/dev/null"
    return symlinks


def _wants_symlink(target: str, service: str) -> tuple[str, str]:
    return f"etc/systemd/system/{target}.wants/{service}.service", f"/usr/lib/systemd/system/{service}.service"


def render_stanza(interface: NetworkInterface) -> str:
    """Render the ifupdown stanza of an interface."""
    options = [f"address {interface.addresses[0]}", f"mtu {interface.mtu}"]
    if interface.gateway and interface.destination == "default":
        options.append(f"gateway {interface.gateway}")
    elif interface.gateway:
        options.append(f"post-up ip route add {interface.gateway} dev {interface.name}")
        options.append(f"post-up ip route add {interface.destination} via {interface.gateway} dev {interface.name}")
    header = f"auto {interface.name}\niface {interface.name} inet static\n"
    return header + "".join(f"    {option}\n" for option in options)


def render_netplan(interfaces: tuple[NetworkInterface, ...]) -> str:
    """Render the netplan configuration of the interfaces as JSON, which is valid YAML."""
    ethernets = {}
    for interface in interfaces:
        route = {"to": interface.destination, "via": interface.gateway, "on-link": True}
        ethernets[interface.name] = {
            "addresses": interface.addresses,
            "mtu": interface.mtu,
            "link-local": [],
            "routes": [route] if interface.gateway else [],
        }
    return json.dumps({"network": {"version": 2, "ethernets": ethernets}}, indent=2) + "\n"
