"""The messages by which edge hosts exchange their public certificates.

A message also says whether the sender has raised its *flag*, which means that it is about to order a certificate (see
`renewal`). The certificate's private key travels only in these messages. Both ends of a connection authenticate with
an internal certificate that only edge hosts have.
"""

import socket
import ssl
from dataclasses import dataclass
from functools import partial

from holdfast.host import locks, peers

from . import store
from .certificates import Bundle, IssuedCertificate
from .settings import AcmeSettings

CONNECT_TIMEOUT_S, ANSWER_TIMEOUT_S = 10.0, 60.0
# The flag is a file lock, and is checked by trying to take that lock. The check waits briefly, because a concurrent
# check also holds the lock for a moment.
FLAG_CHECK_TIMEOUT_S = 0.3


@dataclass(frozen=True, slots=True)
class Message:
    """A host's certificate, and whether its ordering flag is raised."""

    bundle: Bundle | None
    is_ordering: bool = False


@dataclass(frozen=True, slots=True)
class Survey:
    """The best certificate of all hosts, the peers whose flag is raised, and the unreachable peers."""

    certificate: IssuedCertificate | None
    ordering_peers: frozenset[str]
    unreachable_peers: frozenset[str]


def survey_peers(settings: AcmeSettings) -> Survey:
    """Offer this host's certificate to all peers, and adopt the best of theirs. Raises HostError."""
    local_message = _make_message(store.find_best_certificate(settings))
    context = peers.client_tls_context(settings.tls_dir)

    def query_peer(host: str) -> Message:
        address = settings.peers[host]
        with peers.open_tls_socket((address, settings.port), address, context, CONNECT_TIMEOUT_S) as tls_socket:
            peers.send(tls_socket, local_message)
            return next(peers.receive(Message, tls_socket, ANSWER_TIMEOUT_S))

    answers, unreachable = peers.query_peers(settings.peers, query_peer)
    certificate = store.install_best_certificate(settings, [answer.bundle for answer in answers.values()])
    ordering_peers = frozenset(host for host, answer in answers.items() if answer.is_ordering)
    return Survey(certificate, ordering_peers, frozenset(unreachable))


def serve(settings: AcmeSettings, connection: socket.socket) -> None:
    """Answer one connection, if it comes from an edge host. Raises HostError."""
    peers.TlsServer(settings.tls_dir, partial(_reply, settings), CONNECT_TIMEOUT_S).serve_connection(connection)


def _reply(settings: AcmeSettings, tls_socket: ssl.SSLSocket) -> None:
    peer_message = next(peers.receive(Message, tls_socket, CONNECT_TIMEOUT_S))
    # Check the flag first: if it is down, any order has finished, and its certificate is already on disk.
    is_ordering = _is_ordering(settings)
    local_message = _make_message(store.find_best_certificate(settings), is_ordering)
    peers.send(tls_socket, local_message)
    if peer_message.bundle not in (None, local_message.bundle):
        store.install_best_certificate(settings, [peer_message.bundle])


def _is_ordering(settings: AcmeSettings) -> bool:
    try:
        with locks.hold_lock(settings.ordering_lock, FLAG_CHECK_TIMEOUT_S):
            return False
    except locks.LockBusyError:
        return True


def _make_message(certificate: IssuedCertificate | None, is_ordering: bool = False) -> Message:
    return Message(certificate.bundle if certificate else None, is_ordering)
