"""The plan of a lab, and all names derived from it. This module does no I/O."""

import hashlib
import ipaddress
import itertools
import json
import re
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from typing import Literal

from holdfast.common.debian import STABLE, Debian
from holdfast.common.errors import KnownError

# A cluster name of at most 31 characters, plus a suffix that identifies its folder.
LAB_NAME = re.compile(r"[a-z][a-z0-9-]{0,39}")
HOST_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
IMAGE_NAME_LENGTH = 16
# The key under which `layout` stores the topology.
TOPOLOGY_KEY = "topology"

Power = Literal["on", "off", "absent"]


class LabError(KnownError):
    """A lab operation failed. The message gives the cause and a remedy."""


class Topology(StrEnum):
    """The network of a lab: one bridge shared with this computer, or a simulated provider's (`lab/topology.py`)."""

    PLAIN = "plain"
    ROUTED = "routed"
    ANCHOR = "anchor"
    NAT = "nat"
    LAYER2 = "layer2"
    PUBLIC = "public"


@dataclass(frozen=True, slots=True)
class MachinePlan:
    """A machine's host name and IPv4 addresses, from the cluster file. ``public`` is empty with `Topology.PLAIN`."""

    name: str
    address: str
    public: str = ""

    @property
    def external_address(self) -> str:
        """The address at which the operator reaches the machine: the public one, if it has one."""
        return self.public or self.address


@dataclass(frozen=True, slots=True)
class LabPlan:
    """The complete definition of a lab.

    - ``name``: unique on this computer.
    - ``reserved``: the floating addresses, which neither a machine nor a gateway may get.
    - ``folder``: the folder of the cluster file that the lab belongs to.
    - ``commands``: commands that run once in the machines' image, after its packages are installed.
    - ``other_networks``: the networks of additional sites, behind a router (`testing/lab/router.py`).
    - ``debian``: the release that new machines get. Existing machines keep theirs.
    """

    name: str
    network: str
    machines: tuple[MachinePlan, ...]
    packages: tuple[str, ...]
    authorized_key: str
    reserved: tuple[str, ...]
    folder: str = ""
    commands: tuple[tuple[str, ...], ...] = ()
    other_networks: tuple[str, ...] = ()
    topology: Topology = Topology.PLAIN
    debian: Debian = STABLE

    @property
    def simulates_provider(self) -> bool:
        """Whether the lab simulates a provider's network, with the operator outside it."""
        return self.topology is not Topology.PLAIN


@dataclass(frozen=True, slots=True)
class MachineState:
    """The current state of a machine. `pid` is the PID of its init on this computer, or None if it has none."""

    name: str
    address: str
    power: Power
    pid: int | None


def serialize_plan(plan: LabPlan) -> str:
    """Serialize a plan as JSON. The packages are omitted, because only the creation of machines needs them."""
    return json.dumps(asdict(replace(plan, packages=())), separators=(",", ":"))


def short_hash(text: str) -> str:
    """Return an eight-digit hex hash of `text`, for kernel names that are limited to 15 characters."""
    return hashlib.sha256(text.encode()).hexdigest()[:8]


def bridge_name(lab: str) -> str:
    """Return the name of the bridge that connects all machines of `lab`."""
    return f"hf-{short_hash(lab)}"


def router_name(lab: str) -> str:
    """Return the name of the device that carries packets between the sites of `lab`."""
    return f"hr-{short_hash(lab)}"


def table_name(lab: str) -> str:
    """Return the name of the nft table that gives the machines of `lab` outbound access."""
    return f"holdfast_{short_hash(lab)}"


def machine_id(lab: str, host: str) -> str:
    """Return an ID for a machine that is unique across labs. It is unrelated to /etc/machine-id.

    It is short because nspawn names the machine's network link `vb-ID`, and would truncate a longer name.
    """
    return short_hash(f"{lab}/{host}")


def link_name(lab: str, host: str) -> str:
    """Return the name of this computer's end of a machine's network link."""
    return f"vb-{machine_id(lab, host)}"


def public_link_name(lab: str, host: str) -> str:
    """Return the name of the provider's end of the public link, for a machine that also has a private link."""
    return f"vo-{machine_id(lab, host)}"


def delayed_link_name(lab: str, host: str) -> str:
    """Return the name of the bridge port that replaces `link_name` while a machine's frames are delayed."""
    return f"vd-{machine_id(lab, host)}"


def relay_link_name(lab: str, host: str) -> str:
    """Return the name of the peer of `delayed_link_name`, where the delayed frames are read and written."""
    return f"vp-{machine_id(lab, host)}"


def bridge_mac(lab: str) -> str:
    """Return a fixed MAC address for the bridge.

    Without one, the bridge takes the address of a machine's port, and changes it when that machine stops.
    """
    return mac_address("02:68", lab)


def mac_address(prefix: str, name: str) -> str:
    """Return a MAC address made of the two bytes of ``prefix`` and a hash of ``name``."""
    return f"{prefix}:{bytes.fromhex(short_hash(name)).hex(':')}"


def find_machine(plan: LabPlan, host: str) -> MachinePlan:
    """Return the machine of a host. Raises LabError if there is none."""
    machines = {machine.name: machine for machine in plan.machines}
    if host not in machines:
        raise LabError(f"no machine {host!r} in this lab; there are: {', '.join(machines)}")
    return machines[host]


def networks(plan: LabPlan) -> tuple[str, ...]:
    """Return the network of each site."""
    return (plan.network, *plan.other_networks)


def find_network(plan: LabPlan, machine: MachinePlan) -> str:
    """Return the network that contains a machine's address. Raises LabError if there is none."""
    address = ipaddress.IPv4Address(machine.address)
    for network in networks(plan):
        parsed = parse_network(network)
        if parsed.network_address < address < parsed.broadcast_address:
            return network
    network_list = " or ".join(networks(plan))
    raise LabError(f"machine {machine.name}: {machine.address} is not a host address of network {network_list}")


def gateway(plan: LabPlan, network: str = "") -> str:
    """Return the gateway's address in ``network``, which defaults to the network of the first site.

    The gateway gets the first address that is neither a machine's nor a floating one. Raises LabError if there is
    none.
    """
    network = network or plan.network
    used_addresses = {address for machine in plan.machines for address in (machine.address, machine.public)}
    used_addresses.update(plan.reserved)
    for candidate in ipaddress.IPv4Network(network).hosts():
        if str(candidate) not in used_addresses:
            return str(candidate)
    raise LabError(f"network {network} has no address left for the lab's gateway: use a larger network")


def layout(plan: LabPlan) -> dict[str, str]:
    """Return the settings that cannot change while the lab exists: its networks and every machine's address."""
    machines = {
        f"machine {machine.name}": " and ".join(filter(None, (machine.address, machine.public)))
        for machine in plan.machines
    }
    other_networks = {f"network {number}": network for number, network in enumerate(plan.other_networks, start=2)}
    return {
        TOPOLOGY_KEY: plan.topology,
        "network": plan.network,
        "gateway": gateway(plan),
        **other_networks,
        **machines,
    }


def refuse_change(lab: str, old_layout: dict[str, str], new_layout: dict[str, str]) -> None:
    """Raise LabError if the layout of an existing lab would have to change."""
    for key in sorted(old_layout.keys() & new_layout.keys()):
        if old_layout[key] != new_layout[key]:
            raise LabError(
                f"lab {lab} was created with {key} {old_layout[key]}, but now needs {new_layout[key]}: "
                "run `holdfast lab down`, then `holdfast lab up`"
            )
    for key in sorted(old_layout.keys() - new_layout.keys()):
        if old_layout[key] in new_layout.values():
            raise LabError(
                f"{key} of lab {lab} runs at {old_layout[key]}, but the cluster file gives that address to another "
                "host: to rename a host, run `holdfast apply`, which needs no new machine"
            )


def prefix_length(network: str) -> int:
    """Return the network's prefix length in bits."""
    return ipaddress.IPv4Network(network).prefixlen


def check_plan(plan: LabPlan) -> None:
    """Raise LabError if the plan is invalid."""
    if not LAB_NAME.fullmatch(plan.name):
        raise LabError(f"lab name {plan.name!r}: use up to 40 of a-z, 0-9 and '-', beginning with a letter")
    for first, second in itertools.combinations(map(parse_network, networks(plan)), 2):
        if first.overlaps(second):
            raise LabError(f"networks {first} and {second} overlap: give each site a network of its own")
    check_unique([machine.name for machine in plan.machines], "machine name")
    check_unique([machine.address for machine in plan.machines], "address")
    for machine in plan.machines:
        if not HOST_NAME.fullmatch(machine.name):
            raise LabError(f"machine name {machine.name!r}: use a-z, 0-9 and '-', at most 63 characters")
        find_network(plan, machine)  # Raises LabError if the address is in no network.
    if "\n" in plan.authorized_key.strip():
        raise LabError("the lab's SSH key must be one line, as in a .pub file")
    for network in networks(plan):
        gateway(plan, network)  # Raises LabError if no address is left.


def parse_network(text: str) -> ipaddress.IPv4Network:
    """Parse an IPv4 network such as 10.77.0.0/24. Raises LabError if `text` is invalid."""
    try:
        return ipaddress.IPv4Network(text)
    except ValueError as error:
        raise LabError(f"network {text!r} is not an IPv4 network ({error}): write it like 10.77.0.0/24") from None


def check_unique(values: list[str], label: str) -> None:
    """Raise LabError if a value occurs twice. ``label`` names the kind of value in the message."""
    for value in values:
        if values.count(value) > 1:
            raise LabError(f"{label} {value} is used twice in this lab")
