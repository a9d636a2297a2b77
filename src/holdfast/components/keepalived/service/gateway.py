"""The gateway as a witness for a host that reaches no other edge host: is it alone, or cut off?

The others may all be dead: then this one must serve. Or this one is cut off: then another holds the address by now.
The network's gateway knows. It answers pings, unless this host is cut off from customers, too. And what it answers to
the floating address goes to whoever it believes to hold that, as customers do.
"""

import os
import socket
import struct
from collections.abc import Callable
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
# An uplink of its own is tried so often. It is sound or lost when the gateway has answered, or has not, for UPLINK_S.
# A sound one ends sooner, at a gap: so a gateway that falls silent for all hosts makes none look better than another.
UPLINK_EVERY_S, GAP_S, UPLINK_S = 0.5, 2.5, 4.5


class Witness(Enum):
    """What the gateway shows: nothing (it never answers), nobody is reached, all is well, another one is believed."""

    UNKNOWN, SILENT, WELL, ELSEWHERE = range(4)


class Uplink:
    """The way to visitors, where it is not the way to the other hosts: since when the gateway answers, until when."""

    def __init__(self, now_s: float) -> None:
        self.first_s = self.last_s = now_s

    def take(self, now_s: float) -> None:
        """Note an answer."""
        self.first_s, self.last_s = self.first_s if now_s - self.last_s < GAP_S else now_s, now_s

    def is_sound(self, now_s: float) -> bool:
        """Return whether the gateway has answered steadily of late."""
        return now_s - self.last_s < GAP_S and self.last_s - self.first_s >= UPLINK_S

    def is_lost(self, now_s: float) -> bool:
        """Return whether the gateway has been silent for long."""
        return now_s - self.last_s >= UPLINK_S


class Gateway:
    """What was asked since this host is alone, and what was answered to its own and to the floating address."""

    def __init__(self, own: str, vip: str, rest_s: float, uplink: Uplink | None = None) -> None:
        self.own, self.vip, self.rest_s, self.uplink = own, vip, rest_s, uplink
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
        if self.uplink and address == self.own:
            self.uplink.take(now_s)

    def questions(self, gateway: str, holds: bool, silent: bool) -> dict[str, tuple[str, str]]:
        """Return the pings to send, as source and target, by the address for which their answers count.

        ``silent``: no holder is heard. On an uplink of its own the kernel chooses the source: the gateway there does
        not know the address by which the hosts talk.
        """
        own = {self.own: ("" if self.uplink else self.own, gateway)}
        return own | ({self.vip: (self.vip, gateway)} if holds else {})

    def reaches(self, now_s: float, since_s: float) -> Witness:
        """Return whether the gateway answers this host. ``since_s``: only answers that came later count."""
        own_s = self.last_s[self.own]
        if not own_s or own_s < self.alone_s - 2 * CALM_S:
            return Witness.UNKNOWN
        if own_s < max(since_s, now_s - ANSWER_S):
            # One that fell silent long after the others did is a second failure.
            return Witness.SILENT if own_s < self.alone_s + ANSWER_S + 1 else Witness.UNKNOWN
        return Witness.WELL

    def says(self, now_s: float, since_s: float, held_s: float | None) -> Witness:
        """Return what it shows now. ``since_s``: only answers that came later count."""
        if (found := self.reaches(now_s, since_s)) is not Witness.WELL:
            return found
        vip_s = self.last_s[self.vip]
        # That it ever answered to the address while this host held it shows that it does so at all.
        if held_s is not None and now_s - held_s < vip_s and now_s - max(self.alone_s, now_s - held_s) < TAKEOVER_S:
            missed = {address: asked - self.answers[address] for address, asked in self.asked.items()}
            if missed[self.vip] > 2 * missed[self.own] + CHANCE:
                self.elsewhere_s = now_s
        return Witness.ELSEWHERE if self.elsewhere_s and now_s - self.elsewhere_s < self.rest_s else Witness.WELL


class Routed(Gateway):
    """The witness where a provider routes the address, and needs up to ``rest_s`` to move it.

    The gateway's answers to the address come late or never there. But a host that does not hold it can ping it.
    ``is_here``: whether it is on an interface of this host.
    """

    def __init__(self, own: str, vip: str, rest_s: float, uplink: Uplink | None, is_here: Callable[[], bool]) -> None:
        super().__init__(own, vip, rest_s, uplink)
        self.is_here = is_here

    def questions(self, gateway: str, holds: bool, silent: bool) -> dict[str, tuple[str, str]]:
        """Return the ping to the gateway, and one to the floating address while no holder is heard."""
        # While it is on an interface of this host, as some providers advise, the host would answer itself.
        elsewhere = silent and not self.is_here()
        return super().questions(gateway, False, silent) | ({self.vip: ("", self.vip)} if elsewhere else {})

    def says(self, now_s: float, since_s: float, held_s: float | None) -> Witness:
        """Return what the gateway and the address show now."""
        served_s = self.last_s[self.vip]
        if held_s is None and served_s > self.alone_s and now_s - served_s < self.rest_s:
            return Witness.ELSEWHERE
        if held_s is not None and now_s - held_s < self.alone_s:
            self.elsewhere_s = self.alone_s
        # A holder that has lost the others cannot see whether they take over. Until they could have, numbers decide.
        in_doubt = self.elsewhere_s and now_s - self.elsewhere_s < self.rest_s
        found = self.reaches(now_s, since_s)
        return Witness.UNKNOWN if in_doubt and found is Witness.WELL else found


class Pings:
    """The sockets that ask, one for each address for which answers count. They never block."""

    def __init__(self, gateway: Gateway) -> None:
        self.gateway = gateway
        self.every_s = UPLINK_EVERY_S if gateway.uplink else CALM_S
        self.mark, self.address = os.getpid() & 0xFFFF, ""
        self.returned_s = 0.0
        self.sockets: dict[str, socket.socket] = {}
        self.targets: dict[str, str] = {}

    def ask(self, holds: bool, silent: bool) -> None:
        """Send the pings that `Gateway.questions` names."""
        if (address := gateway_in(ROUTES.read_text())) != self.address:
            self.address, self.sockets = address, {}
        questions = self.gateway.questions(address, holds, silent) if address else {}
        # An answer that is no longer asked for must not count.
        self.sockets = {name: each for name, each in self.sockets.items() if name in questions}
        for name, (source, target) in questions.items():
            self.gateway.asked[name] += 1
            with suppress(OSError):
                if name not in self.sockets:
                    self.sockets[name], self.targets[name] = self._open(source, target), target
                self.sockets[name].sendto(echo(self.mark), (target, 0))

    def _open(self, source: str, target: str) -> socket.socket:
        made = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
        made.setblocking(False)
        made.bind((source, 0))
        if target == self.address:
            # It hears nothing else then: other programs of this host ask others.
            made.connect((target, 0))
        return made

    def look(self, now_s: float) -> None:
        """Take in the answers that have come."""
        for name, each in self.sockets.items():
            with suppress(OSError):
                while data := each.recv(512):
                    # Anybody may send one that is too short.
                    kind, _, _, mark, _ = _DATAGRAM.unpack_from(data + bytes(_DATAGRAM.size), 4 * (data[0] & 15))
                    sender = socket.inet_ntoa(data[12:16])
                    if (kind, mark) == (_ECHO, self.mark) and name == self.gateway.vip:
                        # Through a provider's NAT the address leads to this very host, which will answer itself.
                        self.returned_s = now_s
                    elif (kind, mark) == (_ANSWER, self.mark) and self._counts(name, sender, now_s):
                        self.gateway.take(name, now_s)

    def _counts(self, name: str, sender: str, now_s: float) -> bool:
        return sender == self.targets[name] and (sender == self.address or now_s - self.returned_s > ANSWER_S)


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
