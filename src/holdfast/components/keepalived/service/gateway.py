"""The gateway as a witness for a host that reaches no other edge host: is it alone, or cut off?

The others may all be dead: then this one must serve. Or this one is cut off: then another holds the address by now.
The network's gateway knows. It answers pings, unless this host is cut off from customers, too. And what it answers to
the floating address goes to whoever it believes to hold that, as customers do.
"""

import os
import socket
import struct
from contextlib import suppress
from enum import Enum
from pathlib import Path

ROUTES = Path("/proc/net/route")
_ECHO, _ANSWER, _DATAGRAM = 8, 0, struct.Struct("!BBHHH")
# So many answers to the floating address may be missing by chance, beside those that any address misses.
CHANCE = 5
# An answer is due within this. One is asked for so often while all is well, to know what a silence means.
ANSWER_S, CALM_S = 0.5, 5.0
# Who takes the address over does so at once. What happens later to a host that is alone is no takeover.
TAKEOVER_S = 10.0


class Witness(Enum):
    """What the gateway shows: nothing (it never answers), nobody is reached, all is well, another one is believed."""

    UNKNOWN, SILENT, WELL, ELSEWHERE = range(4)


class Gateway:
    """What was asked since this host is alone, and what was answered to its own and to the floating address."""

    def __init__(self, own: str, vip: str, rest_s: float) -> None:
        self.own, self.vip, self.rest_s = own, vip, rest_s
        self.asked = {own: 0, vip: 0}
        self.answers = dict(self.asked)
        self.last_s = {own: 0.0, vip: 0.0}
        self.alone_s = self.elsewhere_s = 0.0

    def begin(self, now_s: float) -> None:
        """Count from now on: another edge host was reached."""
        self.asked, self.answers = dict.fromkeys(self.asked, 0), dict.fromkeys(self.asked, 0)
        self.alone_s, self.elsewhere_s = now_s, 0.0

    def take(self, address: str, now_s: float) -> None:
        """Note an answer to one of both addresses."""
        self.answers[address] += 1
        self.last_s[address] = now_s

    def says(self, now_s: float, since_s: float, held_s: float | None) -> Witness:
        """Return what it shows now. ``since_s``: only answers that came later count."""
        own_s, vip_s = self.last_s[self.own], self.last_s[self.vip]
        if not own_s or own_s < self.alone_s - 2 * CALM_S:
            return Witness.UNKNOWN
        if own_s < max(since_s, now_s - ANSWER_S):
            # One that fell silent long after the others did is a second failure.
            return Witness.SILENT if own_s < self.alone_s + ANSWER_S + 1 else Witness.UNKNOWN
        # That it ever answered to the address while this host held it shows that it does so at all.
        if held_s is not None and now_s - held_s < vip_s and now_s - max(self.alone_s, now_s - held_s) < TAKEOVER_S:
            missed = {address: asked - self.answers[address] for address, asked in self.asked.items()}
            if missed[self.vip] > 2 * missed[self.own] + CHANCE:
                self.elsewhere_s = now_s
        return Witness.ELSEWHERE if self.elsewhere_s and now_s - self.elsewhere_s < self.rest_s else Witness.WELL


class Pings:
    """The sockets to the gateway, one for each address that it answers to. They never block.

    ``moved_by_provider``: answers to the floating address come only seconds after a takeover, which would look like
    another holder. So none are asked for.
    """

    def __init__(self, gateway: Gateway, moved_by_provider: bool = False) -> None:
        self.gateway = gateway
        self.floating = () if moved_by_provider else (gateway.vip,)
        self.mark, self.address = os.getpid() & 0xFFFF, ""
        self.sockets: dict[str, socket.socket] = {}

    def ask(self, holds: bool) -> None:
        """Ask for an answer to this host's own address, and to the floating one while it is here."""
        if (address := gateway_in(ROUTES.read_text())) != self.address:
            self.address, self.sockets = address, {}
        for source in (self.gateway.own, *(self.floating if holds else ())) if address else ():
            self.gateway.asked[source] += 1
            with suppress(OSError):
                if source not in self.sockets:
                    self.sockets[source] = self._open(source)
                self.sockets[source].send(echo(self.mark))

    def _open(self, source: str) -> socket.socket:
        made = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
        made.setblocking(False)
        # It hears nothing else then: other programs of this host ask others.
        made.bind((source, 0))
        made.connect((self.address, 0))
        return made

    def look(self, now_s: float) -> None:
        """Take in the answers that have come."""
        for source, each in self.sockets.items():
            with suppress(OSError):
                while data := each.recv(512):
                    kind, _, _, mark, _ = _DATAGRAM.unpack_from(data, 4 * (data[0] & 15))
                    if (kind, mark) == (_ANSWER, self.mark):
                        self.gateway.take(source, now_s)


def echo(mark: int) -> bytes:
    """Return a ping."""
    total = (_ECHO << 8) + mark
    return _DATAGRAM.pack(_ECHO, 0, ~(total + (total >> 16)) & 0xFFFF, mark, 0)


def gateway_in(routes: str) -> str:
    """Return the address of the default route's gateway, "" when there is none."""
    for line in routes.splitlines()[1:]:
        _, target, gateway, *_ = line.split()
        if target == "00000000" and gateway != "00000000":
            return socket.inet_ntoa(struct.pack("=I", int(gateway, 16)))
    return ""
