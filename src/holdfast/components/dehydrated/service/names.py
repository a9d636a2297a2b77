"""Whether a certificate is to be ordered, and for which names.

A resolver that is silent for a second must not cost a site its certificate: so only new names wait for DNS.
"""

import socket
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass

from holdfast.model.domains import is_wildcard, wildcard_of

Names = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Choice:
    """Names that the certificate has and keeps, new ones, and those that DNS does not know."""

    kept: Names
    new: Names
    unknown: Names

    def orders(self, is_due: bool) -> tuple[Names, ...]:
        """Return what to order, until one succeeds. A new name that leads elsewhere must not stop a renewal."""
        everything = (self.kept + self.new,) if self.new else ()
        renewal = (self.kept,) if is_due and self.kept else ()
        return tuple(map(_without_redundant, everything + renewal))


def _without_redundant(names: Names) -> Names:
    """Let's Encrypt refuses a name beside the wildcard that covers it."""
    return tuple(name for name in names if is_wildcard(name) or wildcard_of(name) not in names)


def sorted_out(
    wanted: Iterable[str], present: Collection[str], lasts: bool, found: Callable[[str], bool | None]
) -> Choice:
    """Sort the wanted names. ``found``: what DNS says of one, None when it is silent.

    A name that is gone for good makes the authority refuse all. It is given up when the certificate no longer lasts.
    """
    kept, new, unknown = list[str](), list[str](), list[str]()
    for name in wanted:
        if name in present and (lasts or found(name) is not False):
            kept.append(name)
        else:
            (new if found(name) else unknown).append(name)
    return Choice(tuple(kept), tuple(new), tuple(unknown))


def in_dns(name: str) -> bool | None:
    """Return whether there is such a name; None when nobody answers."""
    try:
        return bool(socket.getaddrinfo(name, 443))
    except socket.gaierror as error:
        return False if error.errno == socket.EAI_NONAME else None
