"""Decide whether to order a certificate, and for which names.

A brief resolver outage must not cost a site its certificate, so only new names have to resolve in DNS.
"""

import socket
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass

from holdfast.common.domains import is_wildcard, wildcard_of

Names = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class NameSelection:
    """The names that stay in the certificate, those to add, and those that do not resolve."""

    retained_names: Names
    new_names: Names
    unresolved_names: Names

    def plan_order(self, is_due: bool) -> Names:
        """Return the names to order, or none if no name is new and no renewal is due."""
        return _drop_redundant_names(self.retained_names + self.new_names) if is_due or self.new_names else ()

    def without(self, names: Collection[str]) -> "NameSelection":
        """Return the selection without the names that the authority has refused."""
        retained_names = tuple(name for name in self.retained_names if name not in names)
        new_names = tuple(name for name in self.new_names if name not in names)
        return NameSelection(retained_names, new_names, self.unresolved_names)


def _drop_redundant_names(names: Names) -> Names:
    """Drop names that a wildcard in the list covers: Let's Encrypt refuses them."""
    return tuple(name for name in names if is_wildcard(name) or wildcard_of(name) not in names)


def classify_names(
    domains: Iterable[str], covered_names: Collection[str], has_time: bool, resolves: Callable[[str], bool | None]
) -> NameSelection:
    """Classify the domains as retained, new or unresolved.

    ``covered_names`` are those in the present certificate. ``resolves`` returns None if DNS does not answer.
    A name that no longer exists makes the authority refuse the whole order. Such a name is dropped once ``has_time``
    is false, that is, when the certificate must be replaced urgently.
    """
    retained_names, new_names, unresolved_names = list[str](), list[str](), list[str]()
    for name in domains:
        if name in covered_names and (has_time or resolves(name) is not False):
            retained_names.append(name)
        elif resolves(name):
            new_names.append(name)
        else:
            unresolved_names.append(name)
    return NameSelection(tuple(retained_names), tuple(new_names), tuple(unresolved_names))


def exists_in_dns(name: str) -> bool | None:
    """Return whether a name has an address, or None if the resolver does not answer."""
    addresses = find_addresses(name)
    return None if addresses is None else bool(addresses)


def find_addresses(name: str) -> set[str] | None:
    """Return a name's addresses, or None if the resolver does not answer."""
    try:
        return {str(info[4][0]) for info in socket.getaddrinfo(name, 443)}
    except socket.gaierror as error:
        # Signed zones at Cloudflare, Route 53 and others answer "no data" for a name that does not exist.
        return set() if error.errno in (socket.EAI_NONAME, socket.EAI_NODATA) else None
