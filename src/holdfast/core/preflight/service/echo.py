"""The listening side of the network test in a preflight, the check of new servers before they are set up.

This module listens on the ports that the cluster will use, and `reach.py` sends it queries. A query is one line that
consists of `VRRP_HEADER`, padding and the preflight's random token. The reply names this host and the sender's
address as seen here. A port is *hidden* if it must answer only the preflight, and not the services on other hosts.
"""

import os
import selectors
import socket
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import TypedDict

from holdfast.core.service.protocol import Data, Helper, emit_event

# The listener exits after this time if the connection to the operator is lost. Normally it is stopped much earlier.
LIFETIME_S = 900.0
# The IP protocol number of VRRP.
VRRP = 112
# The header of a VRRP version 3 advertisement for router ID 0. Firewalls treat such a packet as VRRP, but it disturbs
# no real router, because none has that ID.
VRRP_HEADER = b"\x31\x00"
MAX_MESSAGE_BYTES = 65536
# Preflight packets are sent with a higher TTL than any engine uses. On a hidden port, the kernel can therefore drop
# the packets of engines by their lower TTL (RFC 5082).
_TTL, _MIN_TTL = 255, 129
# From linux/in.h.
_IP_MINTTL = 21


class EchoRequest(TypedDict):
    """The ports to listen on, each as (protocol, port)."""

    host: str
    token: str
    ports: Sequence[tuple[str, int]]
    hidden_ports: Sequence[int]


ECHO = Helper[EchoRequest](__name__)


def answer(request: EchoRequest) -> Data:
    """Listen on ``ports`` until standard input ends; return the ``source_addresses`` of the datagrams that arrived.

    The event ``ready`` lists the ports that were opened; other programs may hold the rest. The TCP ports in
    ``hidden_ports`` answer only the preflight; to any other client this host appears to be down.
    """
    with selectors.DefaultSelector() as selector, ExitStack() as stack:
        open_ports = []
        for protocol, port in request["ports"]:
            with suppress(OSError):
                sock = stack.enter_context(open_socket(protocol))
                if protocol == "tcp" and port in request["hidden_ports"]:
                    sock.setsockopt(socket.IPPROTO_IP, _IP_MINTTL, _MIN_TTL)
                _listen(sock, port)
                selector.register(sock, selectors.EVENT_READ)
                open_ports.append((protocol, port))
        selector.register(sys.stdin, selectors.EVENT_READ)
        emit_event(event="ready", ports=open_ports)
        return {"source_addresses": sorted(_serve(selector, request["token"].encode(), request["host"]))}


def open_socket(protocol: str) -> socket.socket:
    """Return a non-blocking socket for tcp, udp or vrrp. Raises OSError."""
    kind = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM, "vrrp": socket.SOCK_RAW}[protocol]
    sock = socket.socket(socket.AF_INET, kind, VRRP if protocol == "vrrp" else 0)
    sock.setblocking(False)
    sock.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, _TTL)
    return sock


def _listen(sock: socket.socket, port: int) -> None:
    if sock.type == socket.SOCK_STREAM:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if sock.type != socket.SOCK_RAW:
        sock.bind(("", port))
    if sock.type == socket.SOCK_STREAM:
        sock.listen(socket.SOMAXCONN)


def _serve(selector: selectors.BaseSelector, token: bytes, host: str) -> set[str]:
    senders: set[str] = set()
    deadline_s = time.monotonic() + LIFETIME_S
    while (remaining_s := deadline_s - time.monotonic()) > 0:
        for key, _ in selector.select(remaining_s):
            if not isinstance(sock := key.fileobj, socket.socket):
                # This is standard input. The listener stops at end of file.
                if not os.read(key.fd, 64):
                    return senders
                continue
            with suppress(OSError):
                if sock.type != socket.SOCK_STREAM:
                    senders |= _answer_datagram(sock, token, host)
                elif key.data is None:
                    # This is a listening socket: only accepted connections have ``data``.
                    accepted, (source, _) = sock.accept()
                    selector.register(accepted, selectors.EVENT_READ, (source, bytearray()))
                else:
                    _answer_stream(selector, sock, token, host)
    return senders


def _answer_datagram(sock: socket.socket, token: bytes, host: str) -> set[str]:
    """Reply to one datagram and return a set with its sender's address; an empty set if it is not a query."""
    data, sender = sock.recvfrom(MAX_MESSAGE_BYTES)
    if not data.endswith(query_suffix(token)):
        return set()
    with suppress(OSError):
        sock.sendto(_reply(token, host, sender[0]), sender)
    return {sender[0]}


def _answer_stream(selector: selectors.BaseSelector, sock: socket.socket, token: bytes, host: str) -> None:
    """Answer a complete query, and let the client close first, so that this port does not stay in TIME_WAIT."""
    source, data = selector.get_key(sock).data
    chunk = b""
    with suppress(OSError):
        chunk = sock.recv(MAX_MESSAGE_BYTES)
    data += chunk
    if chunk and data.endswith(query_suffix(token)):
        sock.send(_reply(token, host, source))
    elif not chunk or len(data) > MAX_MESSAGE_BYTES or not data.startswith(VRRP_HEADER[: len(data)]):
        selector.unregister(sock)
        sock.close()


def query_suffix(token: bytes) -> bytes:
    """Return the bytes with which a query ends."""
    return b"?" + token + b"\n"


def _reply(token: bytes, host: str, source: str) -> bytes:
    return VRRP_HEADER + b"!" + token + f" {host} {source}\n".encode()
