"""Rules that span fields of ``cluster.yaml``: addresses, layer hosts, promises. Rules for sites are in sites.py."""

from collections import Counter
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address, IPv4Network
from typing import Any

from holdfast.common.grouping import group_by_key
from holdfast.config.document import Document, HostEntry
from holdfast.config.errors import did_you_mean
from holdfast.config.options.promises import Durability
from holdfast.config.validation.messages import FieldProblem

Addresses = Mapping[str, str]


def find_cross_field_errors(document: Document, data: Mapping[str, Any]) -> Iterator[FieldProblem]:
    """Yield an error for each inconsistency between a document's fields. ``data`` is the document as written."""
    for key in ("hosts", "layers"):
        if data.get(key) == {}:
            yield FieldProblem((key,), f"{key} is empty", f"a cluster needs at least one {key.removesuffix('s')}")
    addresses = addresses_of(document)
    network = network_of(document.network, addresses)
    if document.network not in (None, network):
        yield FieldProblem(("network",), f"no host is in the network {document.network}", f"write {network}")
    hosts_by_address = group_by_key((address, name) for name, address in addresses.items())
    for address, (owner, *others) in hosts_by_address.items():
        message = f"duplicate address {address}: host {owner} already has it"
        hint = "give it another address inside the tunnel" if document.wireguard else "each host needs its own"
        yield from (FieldProblem(("hosts", name, "address"), message, hint) for name in others)
    # If a host names a site although the key `sites` is missing, that is reported elsewhere. Such a host may well be
    # in another network, so the addresses are not checked.
    is_site_named = any(isinstance(entry, HostEntry) and entry.site for entry in document.hosts.values())
    if not document.sites and not is_site_named:
        yield from find_address_errors(network, is_explicit=document.network is not None, addresses=addresses)
    if document.mail and bool(document.mail.user) != bool(document.mail.password):
        yield FieldProblem(
            ("mail",), "`mail` must have both `user` and `password`, or neither", "add the missing one"
        )
    if document.promises.rpo == 0 and document.promises.durability is Durability.PERFORMANCE:
        message = "`rpo: 0` contradicts `durability: performance`, which may lose the last commits at a failover"
        yield FieldProblem(
            ("promises", "rpo"), message, "remove `rpo`, or set `durability` to `availability` or `protection`"
        )


def addresses_of(document: Document) -> Addresses:
    """Return the address of each host, whether its entry is a bare address or a mapping."""
    addresses = {
        name: entry.address if isinstance(entry, HostEntry) else entry for name, entry in document.hosts.items()
    }
    return {name: address for name, address in addresses.items() if address}


def network_of(explicit_network: IPv4Network | None, addresses: Addresses) -> IPv4Network:
    """Return the cluster's network: ``explicit_network`` if a host is in it, otherwise the /24 with the most hosts.

    In a valid file, all hosts are in the returned network. If one host has a wrong address, choosing the /24 with
    the most hosts makes the error point to that host, instead of to all the others.
    """
    if explicit_network is not None and (
        not addresses or any(IPv4Address(address) in explicit_network for address in addresses.values())
    ):
        return explicit_network
    subnet_counts = Counter(IPv4Network(f"{addresses[name]}/24", strict=False) for name in sorted(addresses))
    # A file without any valid address gets a placeholder network.
    return subnet_counts.most_common(1)[0][0] if subnet_counts else IPv4Network("192.0.2.0/24")


def find_address_errors(network: IPv4Network, is_explicit: bool, addresses: Addresses) -> Iterator[FieldProblem]:
    """Yield an error for each address that is not a usable host address in the network.

    ``is_explicit`` says whether the cluster file states the network. It affects only the hints.
    """
    for name, text in sorted(addresses.items()):
        address, path = IPv4Address(text), ("hosts", name, "address")
        subject = f"address {text} of host {name}"
        if address not in network:
            yield FieldProblem(
                path, f"{subject} is outside the network {network}", _network_hint(is_explicit, addresses)
            )
        elif address in (network.network_address, network.broadcast_address):
            kind = "network" if address == network.network_address else "broadcast"
            yield FieldProblem(path, f"{subject} is the {kind} address of {network}", "choose another one")


def _network_hint(is_explicit: bool, addresses: Addresses) -> str:
    if is_explicit:
        return "every host must be inside `network`"
    low, high = min(map(IPv4Address, addresses.values())), max(map(IPv4Address, addresses.values()))
    # The smallest network with both addresses has this many host bits. No network may be larger than a /8.
    host_bits = (int(low) ^ int(high)).bit_length()
    if host_bits > 24:
        return "all hosts must share one network"
    return f"the default network is a /24; write `network: {IPv4Network((int(low), 32 - host_bits), strict=False)}`"


def find_unknown_hosts(layer: str, hosts: tuple[str, ...], known_hosts: frozenset[str]) -> Iterator[FieldProblem]:
    """Yield an error for each undefined or repeated name in a layer's list of hosts."""
    for index, name in enumerate(hosts):
        path = ("layers", layer, "hosts", index)
        if name not in known_hosts:
            message = f"host {name!r} of layer {layer} is not in `hosts`"
            yield FieldProblem(path, message, did_you_mean(name, known_hosts), undefined_name=name)
        elif name in hosts[:index]:
            yield FieldProblem(path, f"host {name} is listed twice in layer {layer}", "remove one")
