"""Decide whether to order a certificate, and for which names.

A brief resolver outage must not cost a site its certificate, so only new names have to resolve.
"""

import socket
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass

from holdfast.model.domains import is_wildcard, wildcard_of

Names = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class NameSelection:
    """The names that stay in the certificate (``retained``), those to add, and those that do not resolve."""

    retained: Names
    new: Names
    unresolved: Names

    def orders(self, is_due: bool) -> tuple[Names, ...]:
        """Return the orders to try until one succeeds. A new name that points elsewhere must not block a renewal."""
        full_order = (self.retained + self.new,) if self.new else ()
        renewal = (self.retained,) if is_due and self.retained else ()
        return tuple(map(_drop_redundant_names, full_order + renewal))


def _drop_redundant_names(names: Names) -> Names:
    """Drop names that a wildcard in the list covers: Let's Encrypt refuses them."""
    return tuple(name for name in names if is_wildcard(name) or wildcard_of(name) not in names)


def classify_names(
    domains: Iterable[str], covered: Collection[str], has_time: bool, resolves: Callable[[str], bool | None]
) -> NameSelection:
    """Classify the domains as kept, new or unknown. ``resolves`` returns None if DNS does not answer.

    A name that no longer exists makes the authority refuse the whole order. It is dropped once ``has_time`` is false,
    that is, when the certificate must be replaced urgently.
    """
    retained, new, unknown = list[str](), list[str](), list[str]()
    for name in domains:
        if name in covered and (has_time or resolves(name) is not False):
            retained.append(name)
        elif resolves(name):
            new.append(name)
        else:
            unknown.append(name)
    return NameSelection(tuple(retained), tuple(new), tuple(unknown))


def exists_in_dns(name: str) -> bool | None:
    """Return whether a name exists in DNS, or None if the resolver does not answer."""
    try:
        return bool(socket.getaddrinfo(name, 443))
    except socket.gaierror as error:
        return False if error.errno == socket.EAI_NONAME else None
