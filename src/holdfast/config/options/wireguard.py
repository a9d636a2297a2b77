"""Host addresses inside and outside the WireGuard tunnel, and the checks for when a tunnel is required."""

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address, IPv4Network
from typing import Any
from zlib import crc32

from holdfast.common.grouping import group_by_key
from holdfast.config.document import Document, HostEntry
from holdfast.config.options.sites import site_number_of, site_of
from holdfast.config.spec import Spec
from holdfast.config.validation.across_fields import addresses_of, network_of
from holdfast.config.validation.messages import FieldProblem

# These documentation ranges count as public, because our docs and labs use them for public addresses. The third such
# range, 192.0.2.0/24, is used as a private network.
_DOCUMENTATION_NETWORKS = (IPv4Network("198.51.100.0/24"), IPv4Network("203.0.113.0/24"))


def is_public(address: str) -> bool:
    """Return whether an address is a public internet address."""
    parsed = IPv4Address(address)
    return parsed.is_global or any(parsed in network for network in _DOCUMENTATION_NETWORKS)


def with_tunnel_addresses(document: Document) -> Document:
    """Return the document with all tunnel addresses and networks filled in; unchanged without ``wireguard``."""
    if not document.wireguard:
        return document
    entries = {
        name: entry if isinstance(entry, HostEntry) else HostEntry(public=entry)
        for name, entry in document.hosts.items()
    }
    document = document.model_copy(update={"hosts": entries})
    hosts = {
        name: entry.model_copy(
            update={"address": entry.address or default_address(name, _site_network(document, name))}
        )
        for name, entry in entries.items()
    }
    networks = {site_of(document, name): _site_network(document, name) for name in hosts}
    if not document.sites:
        return document.model_copy(update={"hosts": hosts, "network": document.network or networks.get("")})
    sites = {name: site.model_copy(update={"network": networks.get(name)}) for name, site in document.sites.items()}
    return document.model_copy(update={"hosts": hosts, "sites": sites})


def default_address(host: str, network: IPv4Network) -> str:
    """Derive an address from the host's name alone, so that adding or removing other hosts never changes it."""
    # The first and the last address of a network cannot be given to a host.
    usable_count = network.num_addresses - 2
    return str(network[1 + crc32(host.encode()) % usable_count])


def _site_network(document: Document, host: str) -> IPv4Network:
    """Return the tunnel network of a host's site.

    A network that the cluster file sets takes precedence. Otherwise the default network of the site is used. But if
    the site's hosts have explicit addresses, all outside that default, the /24 of those addresses is used.
    """
    name = site_of(document, host)
    site = document.sites.get(name)
    standby = bool(site and site.standby)
    configured_network = None if standby else document.network
    # Site 1 gets 10.213.0.0/16. The network is large, so that two host names rarely hash to the same address.
    default_network = IPv4Network(f"10.{212 + site_number_of(document, standby)}.0.0/16")
    addresses = {
        host_name: address
        for host_name, address in addresses_of(document).items()
        if site_of(document, host_name) == name
    }
    if site and site.network:
        return site.network
    return configured_network or network_of(default_network, addresses)


def find_tunnel_errors(document: Document, data: Mapping[str, Any]) -> Iterator[FieldProblem]:
    """Yield errors for missing or invalid host addresses.

    ``document`` is the result of `with_tunnel_addresses`; ``data`` is the cluster file as the user wrote it.
    """
    required_key = "public" if document.wireguard else "address"
    entries = {name: entry for name, entry in document.hosts.items() if isinstance(entry, HostEntry)}
    for name in entries:
        if isinstance(data["hosts"][name], dict) and required_key not in data["hosts"][name]:
            hint = "the other hosts connect to its public address" if document.wireguard else ""
            yield FieldProblem(
                ("hosts", name), f"missing key {required_key!r} in host {name}", hint, missing_key=required_key
            )
    if not document.wireguard:
        return
    for name, entry in entries.items():
        if entry.address and is_public(entry.address):
            message = f"address {entry.address} of host {name} is public, but a tunnel address must be private"
            yield FieldProblem(("hosts", name, "address"), message, "leave it out, or use a private one")
    hosts_by_public_address = group_by_key((entry.public, name) for name, entry in entries.items() if entry.public)
    for address, (owner, *others) in hosts_by_public_address.items():
        message = f"duplicate public address {address}: host {owner} already has it"
        yield from (FieldProblem(("hosts", name, "public"), message, "each host needs its own") for name in others)


def find_vip_in_tunnel(spec: Spec) -> Iterator[FieldProblem]:
    """Yield an error for a floating address inside the tunnel."""
    if not spec.wireguard:
        return
    for site_spec in spec.by_site:
        if (vip := site_spec.edge.vip) and IPv4Address(vip) in site_spec.network:
            standby = site_spec.site if site_spec.site and site_spec.site.standby else None
            parent_path = ("sites", standby.name) if standby else ("layers", site_spec.of_kind("edge")[0].name)
            message = f"vip {vip} lies inside the tunnel, where visitors cannot reach it"
            hint = "use a public address that your provider can move between servers, and set `announce`"
            yield FieldProblem((*parent_path, "vip"), message, hint)


def find_unencrypted_traffic(document: Document) -> Iterator[FieldProblem]:
    """Yield an error if hosts would communicate across the internet without WireGuard."""
    names = sorted(name for name, address in addresses_of(document).items() if is_public(address))
    if not document.wireguard and (len(names) > 1 or (names and document.sites)):
        yield FieldProblem(
            ("hosts", names[0], "address"),
            f"{', '.join(names)} would talk over public addresses, and not all traffic between hosts is encrypted",
            "write `wireguard: true`, or give each host a private `address` and move its public one to `public`",
        )
