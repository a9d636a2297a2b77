"""What a provider's image brings into a machine: the configuration of its cards, and cloud-init. Pure."""

import json
from collections.abc import Iterator

from holdfast.lab.plan import LabPlan, MachinePlan, Topology
from holdfast.lab.topology import Card, cards

# All topologies share one image.
PACKAGES = ("cloud-init", "ifupdown", "netplan.io")
WITH_IFUPDOWN = (Topology.ROUTED, Topology.LAYER2)
CLOUD_INIT_UNITS = ("cloud-init-main", "cloud-init-local", "cloud-init-network", "cloud-config", "cloud-final")
SEED = "var/lib/cloud/seed/nocloud"
# Only the modules that change a server at every boot. Keys, users, cards and disks are the lab's work.
CLOUD_CONFIG = """\
datasource_list: [NoCloud]
network: {config: disabled}
cloud_init_modules: [set_hostname, update_hostname, update_etc_hosts]
cloud_config_modules: []
cloud_final_modules: []
"""


def files(plan: LabPlan, machine: MachinePlan) -> dict[str, str]:
    """The text of each file, by its path below the machine's root."""
    own = cards(plan, machine)
    if plan.topology in WITH_IFUPDOWN:
        network = {"etc/network/interfaces.d/50-cloud-init": "\n".join(map(stanza, own))}
    else:
        network = {"etc/netplan/50-cloud-init.yaml": netplan(own)}
    return network | {
        "etc/cloud/cloud.cfg.d/99-lab.cfg": CLOUD_CONFIG,
        f"{SEED}/meta-data": f'instance-id: "{machine.name}"\nlocal-hostname: "{machine.name}"\n',
        # As user data it outranks every file of the server.
        f"{SEED}/user-data": "#cloud-config\nmanage_etc_hosts: true\n",
    }


def links(plan: LabPlan) -> dict[str, str]:
    """The symbolic links that turn units on or off, by their paths; an image has nearly all of them off."""
    found = dict(_wanted("cloud-init.target", unit) for unit in CLOUD_INIT_UNITS)
    if plan.topology in WITH_IFUPDOWN:
        found |= dict(_wanted(target, "networking") for target in ("multi-user.target", "network-online.target"))
        # It would wait two minutes for a card of its own.
        found["etc/systemd/system/systemd-networkd-wait-online.service"] = "/dev/null"
    return found


def _wanted(target: str, service: str) -> tuple[str, str]:
    return f"etc/systemd/system/{target}.wants/{service}.service", f"/usr/lib/systemd/system/{service}.service"


def stanza(card: Card) -> str:
    """A card as ifupdown wants it."""
    return f"auto {card.name}\niface {card.name} inet static\n" + "".join(f"    {line}\n" for line in _options(card))


def _options(card: Card) -> Iterator[str]:
    yield from (f"address {card.addresses[0]}", f"mtu {card.mtu}")
    if card.gateway and card.leads_to == "default":
        yield f"gateway {card.gateway}"
    elif card.gateway:
        yield f"post-up ip route add {card.gateway} dev {card.name}"
        yield f"post-up ip route add {card.leads_to} via {card.gateway} dev {card.name}"


def netplan(own: tuple[Card, ...]) -> str:
    """Cards as netplan wants them; JSON is YAML."""
    ethernets = {
        card.name: {
            "addresses": card.addresses,
            "mtu": card.mtu,
            "link-local": [],
            "routes": [{"to": card.leads_to, "via": card.gateway, "on-link": True}] if card.gateway else [],
        }
        for card in own
    }
    return json.dumps({"network": {"version": 2, "ethernets": ethernets}}, indent=2) + "\n"
