"""Rules that hold between the parts of a document: names, addresses, promises."""

from collections import Counter
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address, IPv4Network

from holdfast.design.document import PromisesEntry
from holdfast.design.errors import did_you_mean
from holdfast.design.validation_messages import FieldError
from holdfast.model.spec import Durability

Addresses = Mapping[str, str]


def network_of(given: IPv4Network | None, addresses: Addresses) -> IPv4Network:
    """Return the network of the cluster: the one given, when a host is in it, else the /24 of most hosts.

    In a good file that is the /24 of every host; in another one the stranger is found, and not all others.
    """
    if given is not None and (not addresses or any(IPv4Address(each) in given for each in addresses.values())):
        return given
    found = Counter(IPv4Network(f"{addresses[name]}/24", strict=False) for name in sorted(addresses))
    return found.most_common(1)[0][0] if found else IPv4Network("192.0.2.0/24")


def misplaced(network: IPv4Network, given: bool, addresses: Addresses) -> Iterator[tuple[str, str, str]]:
    """Yield host, message and hint for every address that is not one of a host in the network."""
    wider = _wider(given, addresses)
    for name, text in sorted(addresses.items()):
        address = IPv4Address(text)
        if address not in network:
            yield name, f"address {text} of host {name} is outside the network {network}", wider
        elif address in (network.network_address, network.broadcast_address):
            kind = "network" if address == network.network_address else "broadcast"
            yield name, f"address {text} of host {name} is the {kind} address of {network}", "take another one"


def _wider(given: bool, addresses: Addresses) -> str:
    if given or not addresses:
        return "every host must lie inside network"
    low, high = min(map(IPv4Address, addresses.values())), max(map(IPv4Address, addresses.values()))
    bits = (int(low) ^ int(high)).bit_length()
    if bits > 24:
        return "all hosts must share one network"
    return f"by default it is the /24 of the hosts; write network: {IPv4Network((int(low), 32 - bits), strict=False)}"


def duplicates(addresses: Addresses) -> Iterator[tuple[str, str, str]]:
    """Yield host, message and hint for every address that an earlier host has already."""
    owners: dict[str, str] = {}
    for name, text in addresses.items():
        owner = owners.setdefault(text, name)
        if owner != name:
            yield name, f"duplicate address {text}: host {owner} has it already", "every host has its own"


def unknown_hosts(layer: str, hosts: tuple[str, ...], known: frozenset[str]) -> Iterator[FieldError]:
    """Yield a fault for every host of a layer that the document does not know, or that is listed twice."""
    for index, name in enumerate(hosts):
        path = ("layers", layer, "hosts", index)
        if name not in known:
            message = f"host {name!r} of layer {layer} is not in hosts"
            yield FieldError(path, message, did_you_mean(name, known), about=name)
        elif name in hosts[:index]:
            yield FieldError(path, f"host {name} is listed twice in layer {layer}", "remove one")


def contradictions(promises: PromisesEntry) -> Iterator[FieldError]:
    """Yield a fault when the promised loss is less than the durability can keep."""
    if promises.rpo == 0 and promises.durability is Durability.PERFORMANCE:
        message = "rpo 0 contradicts durability performance, which may lose the last commits at a failover"
        yield FieldError(("promises", "rpo"), message, "remove rpo, or choose durability availability or protection")
