"""Edge hosts tell each other which certificate they have, and whether they are about to order one.

The key travels in these messages, and nowhere else. Both sides show a certificate that only edge hosts have.
"""

import socket
import ssl
from dataclasses import dataclass
from functools import partial

from holdfast.host import locks, peers

from . import store
from .certificates import Bundle, Issued
from .settings import Settings

CONNECT_TIMEOUT_S, ANSWER_TIMEOUT_S = 10.0, 60.0
# Another answer that looks at the flag holds it for a moment, too.
GLANCE_S = 0.3


@dataclass(frozen=True, slots=True)
class Message:
    """What one host says to another."""

    bundle: Bundle | None
    is_ordering: bool = False


@dataclass(frozen=True, slots=True)
class Survey:
    """The best certificate of all, the other hosts that have raised their flag, and those that gave no answer."""

    held: Issued | None
    ordering: frozenset[str]
    silent: frozenset[str]


def survey(settings: Settings) -> Survey:
    """Offer this host's certificate to all others, and adopt the best of theirs. Raises Failed."""
    own, context = _message(store.held(settings)), peers.credentials(settings.tls)

    def ask(host: str) -> Message:
        address = settings.peers[host]
        with peers.dial((address, settings.port), address, context, CONNECT_TIMEOUT_S) as link:
            peers.send(link, own)
            return next(peers.receive(Message, link, ANSWER_TIMEOUT_S))

    answers, silent = peers.ask_all(settings.peers, ask)
    held = store.adopt(settings, [each.bundle for each in answers.values()])
    return Survey(held, frozenset(host for host, each in answers.items() if each.is_ordering), frozenset(silent))


def serve(settings: Settings, connection: socket.socket) -> None:
    """Answer one connection, if an edge host has made it. Raises Failed."""
    peers.Server(settings.tls, partial(_reply, settings), CONNECT_TIMEOUT_S).answer(connection)


def _reply(settings: Settings, link: ssl.SSLSocket) -> None:
    offered = next(peers.receive(Message, link, CONNECT_TIMEOUT_S))
    # The flag first: once it is down, what was ordered under it is there.
    is_ordering = _is_ordering(settings)
    own = _message(store.held(settings), is_ordering)
    peers.send(link, own)
    if offered.bundle not in (None, own.bundle):
        store.adopt(settings, [offered.bundle])


def _is_ordering(settings: Settings) -> bool:
    try:
        with locks.locked(settings.flag, GLANCE_S):
            return False
    except locks.Busy:
        return True


def _message(held: Issued | None, is_ordering: bool = False) -> Message:
    return Message(held.bundle if held else None, is_ordering)
