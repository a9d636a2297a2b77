"""Tell visitors apart by their addresses, so that none of them alone decides about a release.

All functions are pure, and use only the standard library.
"""

from collections import Counter
from collections.abc import Iterable
from functools import lru_cache
from ipaddress import IPv6Address, ip_address, ip_network

from holdfast.core.contract.hooks.traffic import Request

# An address with a smaller share of the requests changes too little to be worth another comparison.
_BUSIEST_COUNT, _MIN_SHARE = 3, 0.02


def address_of(request: Request) -> str:
    """Return the address of a request's client. One machine can use a whole IPv6 network, which counts as one."""
    return _read_address(request.client[0])[0]


def is_one_private_address(requests: Iterable[Request]) -> bool:
    """Return whether all requests come from one private address, such as a proxy's. No stranger has such a one."""
    addresses = {_read_address(request.client[0]) for request in requests}
    return len(addresses) == 1 and all(is_private for _, is_private in addresses)


def find_busiest_addresses(*samples: Iterable[Request]) -> set[str]:
    """Return the few addresses with the most requests in each sample."""
    busiest: set[str] = set()
    for sample in samples:
        counts = Counter(map(address_of, sample))
        min_count = _MIN_SHARE * counts.total()
        busiest.update(address for address, count in counts.most_common(_BUSIEST_COUNT) if count >= min_count)
    return busiest


@lru_cache(maxsize=2**15)
def _read_address(text: str) -> tuple[str, bool]:
    """Return the name under which an address counts, and whether it is private."""
    try:
        address = ip_address(text)
    except ValueError:
        return text, False
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        address = address.ipv4_mapped
    name = ip_network((address, 64), strict=False) if isinstance(address, IPv6Address) else address
    return str(name), not address.is_global
