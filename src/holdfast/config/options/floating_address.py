"""Validation of a site's floating address."""

from ipaddress import IPv4Address, IPv4Network

from holdfast.config.spec import Spec

_UNREACHABLE_HINT = (
    "choose an unused address in that network; for an address in a public block, give the edge hosts their `public` "
    "addresses or set `interface`; for a provider's address, set `announce`"
)


def find_vip_error(site: Spec) -> tuple[str, str] | None:
    """Return an error message and a hint if the site's floating address is invalid; otherwise None."""
    vip = site.edge.vip
    if not _is_reachable(site):
        return f"`vip: {vip}` lies outside the network {site.network}", _UNREACHABLE_HINT
    if vip in (str(site.network.network_address), str(site.network.broadcast_address)):
        return f"`vip: {vip}` is the network or broadcast address", "choose an unused host address"
    if owner := next((host.name for host in site.hosts if vip in (host.address, host.public)), ""):
        return f"`vip: {vip}` is the address of host {owner}", "the floating address must be one that no host owns"
    return None


def _is_reachable(site: Spec) -> bool:
    """Return whether visitors can reach the floating address. Return True if the site has none.

    An address outside the cluster's network must lie in the same block as the public addresses of the edge hosts. The
    cluster file does not give the size of that block, so /24 is assumed. A user with a larger block can set the
    option ``interface``, which turns this check off.
    """
    edge = site.edge
    if not edge.vip or edge.moved_by_provider or edge.interface or IPv4Address(edge.vip) in site.network:
        return True
    block = IPv4Network(f"{edge.vip}/24", strict=False)
    public_addresses = [site.host(name).public for name in site.hosts_of("edge")]
    return all(address and IPv4Address(address) in block for address in public_addresses)
