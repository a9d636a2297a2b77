"""Standing in for the engines while a preflight lasts: their ports answer whoever knows its token.

A question is a line with the token, and padding before it. The answer names this host, and the sender as it was seen.
"""

import os
import selectors
import socket
import sys
import time
from contextlib import ExitStack, suppress

from holdfast.runner.onhost.protocol import Data, say

# The operator's side ends it long before, unless its connection is lost.
LIFETIME_S = 900.0
VRRP = 112
# Version 3, an advert, for router 0: filters take it for VRRP, and no router has that number.
VRRP_HEADER = b"\x31\x00"
LARGEST_BYTES = 65536
# As in RFC 5082: our packets start with a TTL that no engine uses, so the kernel can drop those of all others.
_TTL, _MIN_TTL = 255, 129
# From linux/in.h.
_IP_MINTTL = 21


def answer(request: Data) -> Data:
    """Listen on ``ports`` until standard input ends; return the addresses from which datagrams have come.

    The event ``ready`` tells which ports are open: others may have a program of their own. To all but the
    preflight, the TCP ports in ``hidden`` look like those of a dead host.
    """
    with selectors.DefaultSelector() as selector, ExitStack() as opened:
        ready = []
        for protocol, port in request["ports"]:
            with suppress(OSError):
                line = opened.enter_context(open_socket(protocol))
                if protocol == "tcp" and port in request["hidden"]:
                    line.setsockopt(socket.IPPROTO_IP, _IP_MINTTL, _MIN_TTL)
                _listen(line, port)
                selector.register(line, selectors.EVENT_READ)
                ready.append((protocol, port))
        selector.register(sys.stdin, selectors.EVENT_READ)
        say(event="ready", ports=ready)
        return {"heard": sorted(_serve(selector, request["token"].encode(), request["host"]))}


def open_socket(protocol: str) -> socket.socket:
    """Return a socket for tcp, udp or vrrp that never blocks. Raises OSError."""
    kind = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM, "vrrp": socket.SOCK_RAW}[protocol]
    line = socket.socket(socket.AF_INET, kind, VRRP if protocol == "vrrp" else 0)
    line.setblocking(False)
    line.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, _TTL)
    return line


def _listen(line: socket.socket, port: int) -> None:
    if line.type == socket.SOCK_STREAM:
        line.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if line.type != socket.SOCK_RAW:
        line.bind(("", port))
    if line.type == socket.SOCK_STREAM:
        line.listen(socket.SOMAXCONN)


def _serve(selector: selectors.BaseSelector, token: bytes, host: str) -> set[str]:
    heard: set[str] = set()
    end_s = time.monotonic() + LIFETIME_S
    while (left_s := end_s - time.monotonic()) > 0:
        for key, _ in selector.select(left_s):
            if not isinstance(line := key.fileobj, socket.socket):
                if not os.read(key.fd, 64):
                    return heard
                continue
            with suppress(OSError):
                if line.type != socket.SOCK_STREAM:
                    heard |= _answer_datagram(line, token, host)
                elif key.data is None:
                    accepted, (source, _) = line.accept()
                    selector.register(accepted, selectors.EVENT_READ, (source, bytearray()))
                else:
                    _answer_stream(selector, line, token, host)
    return heard


def _answer_datagram(line: socket.socket, token: bytes, host: str) -> set[str]:
    data, sender = line.recvfrom(LARGEST_BYTES)
    if not data.endswith(question(token)):
        return set()
    with suppress(OSError):
        line.sendto(_reply(token, host, sender[0]), sender)
    return {sender[0]}


def _answer_stream(selector: selectors.BaseSelector, line: socket.socket, token: bytes, host: str) -> None:
    """Answer a whole question, and wait for the client to close: else the port would stay taken for a minute."""
    source, data = selector.get_key(line).data
    piece = b""
    with suppress(OSError):
        data += (piece := line.recv(LARGEST_BYTES))
    if piece and data.endswith(question(token)):
        line.send(_reply(token, host, source))
    elif not piece or len(data) > LARGEST_BYTES or not data.startswith(VRRP_HEADER[: len(data)]):
        selector.unregister(line)
        line.close()


def question(token: bytes) -> bytes:
    """Return how a question ends."""
    return b"?" + token + b"\n"


def _reply(token: bytes, host: str, source: str) -> bytes:
    return VRRP_HEADER + b"!" + token + f" {host} {source}\n".encode()
