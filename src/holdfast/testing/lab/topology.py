"""The provider networks that a lab can simulate: the interfaces and addresses of each machine.

docs/how-to/provider-lab.md says which provider each topology imitates. Some providers translate a floating address to
an additional address of the machine that holds it. That additional address is called the machine's *anchor address*.
"""

from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Address, IPv4Network

from holdfast.testing.lab.plan import (
    LabError,
    LabPlan,
    MachinePlan,
    Topology,
    bridge_name,
    check_unique,
    find_network,
    gateway,
    link_name,
    mac_address,
    networks,
    prefix_length,
    public_link_name,
    short_hash,
)

# The address of the metadata service in nearly all clouds. The simulated provider's API also listens there.
METADATA_ADDRESS = "169.254.169.254"
ENDPOINT = f"http://{METADATA_ADDRESS}"
# The operator and the customers are in a network namespace called the *outside* (`testing/lab/namespaces.py`). These
# are its address and its gateway, both from the benchmarking range (RFC 2544).
OUTSIDE_ADDRESS, OUTSIDE_GATEWAY = "198.18.0.2", "198.18.0.1"
# The gateway of the public interfaces with `Topology.ROUTED`.
ROUTED_GATEWAY = "172.31.1.1"
ANCHOR_NETWORK = IPv4Network("10.19.0.0/16")
PUBLIC_BRIDGE = "public"


@dataclass(frozen=True, slots=True)
class NetworkInterface:
    """A network interface of a machine.

    - ``link``, ``bridge``: the provider's end of the interface, and the bridge that this end is attached to.
    - ``addresses``: the addresses with their prefix lengths, the primary one first.
    - ``destination``: the network that is reached through ``gateway``.
    - ``anchor_gateway``: the provider's address in the network of the anchor addresses, if the interface is in it.
    """

    name: str
    link: str
    bridge: str
    addresses: tuple[str, ...]
    mtu: int = 1500
    gateway: str = ""
    destination: str = "default"
    anchor_gateway: str = ""

    @property
    def routers(self) -> tuple[str, ...]:
        """The provider's own addresses on this link."""
        return tuple(address for address in (self.gateway, self.anchor_gateway) if address)

    @property
    def ip_addresses(self) -> tuple[str, ...]:
        """The interface's addresses without prefix lengths."""
        return tuple(address.partition("/")[0] for address in self.addresses)

    @property
    def mac(self) -> str:
        """The MAC address. It is the same at every boot, because neighbours cache it."""
        return mac_address("02:6d", self.link)


def machine_interfaces(plan: LabPlan, machine: MachinePlan) -> tuple[NetworkInterface, ...]:
    """Return a machine's interfaces. The first has the default route; the last carries the traffic between hosts."""
    make_cluster_nic = partial(
        NetworkInterface, link=link_name(plan.name, machine.name), bridge=bridge_name(plan.name)
    )
    make_public_nic = partial(NetworkInterface, link=public_link_name(plan.name, machine.name), bridge=PUBLIC_BRIDGE)
    network, anchor = find_network(plan, machine), anchor_address(plan, machine)
    private_cidr, public_cidr = f"{machine.address}/{prefix_length(network)}", f"{machine.public}/32"
    match plan.topology:
        case Topology.ROUTED:
            router, private_cidr = gateway(plan, network), f"{machine.address}/32"
            return (
                make_public_nic("eth0", addresses=(public_cidr,), gateway=ROUTED_GATEWAY),
                make_cluster_nic("enp7s0", addresses=(private_cidr,), gateway=router, destination=network, mtu=1450),
            )
        case Topology.ANCHOR:
            # The public address is a /32, so that traffic to neighbours passes through the router, which translates
            # anchor addresses.
            addresses = (public_cidr, f"{anchor}/{ANCHOR_NETWORK.prefixlen}")
            router, anchor_gateway = _router_address(plan, machine.public), _to_anchor_network(gateway(plan, network))
            return (
                make_public_nic("eth0", addresses=addresses, gateway=router, anchor_gateway=anchor_gateway),
                make_cluster_nic("eth1", addresses=(private_cidr,)),
            )
        case Topology.NAT:
            addresses = (f"{machine.address}/24", f"{anchor}/24")
            return (make_cluster_nic("ens5", addresses=addresses, gateway=_router_address(plan, machine.address)),)
        case Topology.LAYER2:
            router = _router_address(plan, machine.public)
            return (
                make_public_nic("eth0", addresses=(f"{machine.public}/24",), gateway=router, mtu=1400),
                make_cluster_nic("eth1", addresses=(private_cidr,), mtu=1400),
            )
        case _:
            return (
                make_cluster_nic("eth0", addresses=(public_cidr,), gateway=_router_address(plan, machine.public)),
            )


def all_interfaces(plan: LabPlan) -> list[NetworkInterface]:
    """Return the interfaces of all machines."""
    return [interface for machine in plan.machines for interface in machine_interfaces(plan, machine)]


def anchor_address(plan: LabPlan, machine: MachinePlan) -> str:
    """Return the machine's address to which a floating address is translated, or "" if it is not translated."""
    if plan.topology is Topology.ANCHOR:
        return _to_anchor_network(machine.address)
    if plan.topology is Topology.NAT:
        # The machine's own public address is already translated to its primary address, so a secondary address is
        # needed. Flipping the top bit of the last byte gives one in the other half of the /24.
        return str(IPv4Address(int(IPv4Address(machine.address)) ^ 0x80))
    return ""


def addresses_of(plan: LabPlan, machine: MachinePlan) -> tuple[str, ...]:
    """Return all addresses that the provider has assigned exclusively to this machine."""
    addresses = [address for interface in machine_interfaces(plan, machine) for address in interface.ip_addresses]
    return tuple(dict.fromkeys([*addresses, machine.public]))


def private_networks(plan: LabPlan) -> tuple[str, ...]:
    """Return the networks that are unreachable from the outside."""
    if plan.topology is Topology.ANCHOR:
        return (*networks(plan), str(ANCHOR_NETWORK))
    return networks(plan)


def simulated_addresses(plan: LabPlan) -> tuple[str, ...]:
    """Return the lab's public addresses.

    Real hosts on the internet may have the same addresses, so packets for them must never leave the lab.
    """
    routers = (router for interface in all_interfaces(plan) for router in interface.routers)
    return tuple(dict.fromkeys((*(machine.public for machine in plan.machines), *plan.reserved, *routers)))


def plan_uplink(plan: LabPlan) -> LabPlan:
    """Return the plan of a `Topology.PLAIN` lab whose only machine is the provider's router.

    Setting up the network of that plan gives the router outbound access. The plan's addresses are link-local, so they
    conflict with no network of this computer.
    """
    # The lab's name selects one of 8192 networks of four addresses each.
    network_address = IPv4Address("169.254.1.0") + 4 * (int(short_hash(plan.name), 16) % 8192)
    return LabPlan(
        plan.name,
        f"{network_address}/30",
        machines=(MachinePlan("provider", str(network_address + 2)),),
        packages=(),
        authorized_key="",
        reserved=(),
    )


def check_topology(plan: LabPlan) -> None:
    """Raise LabError when the machines do not fit the plan's topology."""
    for machine in plan.machines:
        if not machine.public:
            raise LabError(
                f"host {machine.name} has no public address, which a lab that simulates a provider needs: "
                f"write `{machine.name}: {{address: {machine.address}, public: 198.51.100.11}}`"
            )
    if plan.other_networks and plan.topology is not Topology.PUBLIC:
        raise LabError(
            f"a lab with `--network {plan.topology}` can have only one site: for two sites, use `--network public`"
        )
    check_unique([address for machine in plan.machines for address in addresses_of(plan, machine)], "address")
    blocks = {_address_block(machine.public) for machine in plan.machines}
    for floating in plan.reserved:
        if any(IPv4Address(floating) in IPv4Network(network) for network in private_networks(plan)):
            raise LabError(f"the floating address {floating} is unreachable from the outside: use a public address")
        if plan.topology is Topology.LAYER2 and blocks != {_address_block(floating)}:
            raise LabError(
                "with `--network layer2`, the floating address and the hosts' public addresses must be in one block: "
                f"give the hosts public addresses in {_address_block(floating)}"
            )


def _to_anchor_network(address: str) -> str:
    """Return the address in `ANCHOR_NETWORK` that has the same last two bytes as ``address``."""
    return str(ANCHOR_NETWORK[int(IPv4Address(address)) % ANCHOR_NETWORK.num_addresses])


def _address_block(address: str) -> IPv4Network:
    return IPv4Network(f"{address}/24", strict=False)


def _router_address(plan: LabPlan, address: str) -> str:
    return gateway(plan, str(_address_block(address)))
