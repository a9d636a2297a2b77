"""What edge hosts ask one another: who answers, and who holds the address.

Adverts come from the holder alone. Who does not hear them cannot tell a dead holder from a dead line, and a holder
that nobody hears does not notice. So each host answers datagrams: they pass where adverts are dropped, and a third
host tells of a holder that two hosts do not hear of each other.
"""

import select
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from enum import Enum

from .gateway import GAP_S, Gateway, Pings, Witness
from .quorum import EdgeView, why_not

VRRP, FAREWELL = 112, 0
ASK, TELL = b"who holds?", "holds"
# The last word of an answer, from a host whose uplink is sound.
SOUND = " +uplink"
# Adverts come every 0.02 s, and the first standby takes over after 0.25 s of silence. Until then the others must have
# been asked and have answered. Adverts are looked at a few at a time, as each would cost a start of this program: a
# host asks when none came between two looks (0.08 to 0.12 s), and decides 0.05 s later.
LOOK_S, SILENT_S = 0.04, 0.07
# An advert that is older than this proves no holder: when somebody decides, nobody tells of one that has died.
FRESH_S = 0.08
# How long a host is in its situation before it is judged, and for how long an answer counts. A holder gives up a
# little later than others take over: both others may have been busy, or a slow line takes 0.4 s there and back.
HOLDER_S, STANDBY_S, ANSWER_S = 0.9, 0.05, 0.25
# How often others are asked: by who hears a holder (only to know how many they are), by a holder, and by who has no
# answer: in haste at first. On a line that loses 30 % every second question has none.
CALM_S, HOLDING_S, DOUBT_S, LASTING_S = 1.0, 0.2, 0.02, 0.1
HASTE_S = 10.0
# This loop came late by more than this: the host stood still, and knows nothing about the others.
LATE_S = 0.1


class Situation(Enum):
    """What a host has to decide: nothing, whether to go on holding, whether a silent holder is gone."""

    HEARS, HOLDS, SILENT = range(3)


class Peers:
    """What this host was told, on its monotonic clock.

    ``held_s``: for how long it has held the address, or None. ``memory_s``: hosts that are silent for so long are
    gone, and the others decide without them.
    """

    def __init__(
        self,
        own: str,
        others: Sequence[str],
        held_s: Callable[[], float | None],
        memory_s: float,
        gateway: Gateway,
    ) -> None:
        self.own, self.others, self.held_s, self.memory_s, self.gateway = own, others, held_s, memory_s, gateway
        self.situation, self.since_s = Situation.HEARS, time.monotonic()
        # First and last advert of every holder that is heard.
        self.adverts: dict[str, tuple[float, float]] = {}
        self.answers: dict[str, tuple[float, dict[str, float]]] = {}
        self.known: dict[str, float] = {}
        # When each host last said that its uplink is sound.
        self.sound: dict[str, float] = {}

    def hear(self, holder: str, priority: int, now_s: float) -> None:
        """Note an advert; the last one of a holder that leaves has priority 0."""
        if priority == FAREWELL:
            self.adverts.pop(holder, None)
        else:
            first_s, last_s = self.adverts.get(holder, (now_s, now_s))
            self.adverts[holder] = (first_s if now_s - last_s < SILENT_S else now_s, now_s)

    def take(self, other: str, text: str, now_s: float) -> None:
        """Note an answer."""
        self.known[other] = now_s
        self.answers[other] = (now_s, read(text.removesuffix(SOUND)))
        if text.endswith(SOUND):
            self.sound[other] = now_s
        else:
            self.sound.pop(other, None)
        self.gateway.begin(now_s)

    def answer(self, now_s: float) -> str:
        """Return what this host tells one that asks."""
        uplink = self.gateway.uplink
        return written(self.holders(now_s)) + (SOUND if uplink and uplink.is_sound(now_s) else "")

    def holders(self, now_s: float) -> dict[str, float]:
        """Return who holds the address as far as this host knows by itself, and for how long."""
        held_s = self.held_s()
        heard = {who: now_s - first_s for who, (first_s, last_s) in self.adverts.items() if now_s - last_s < FRESH_S}
        return heard if held_s is None else {self.own: held_s} | heard

    def stood_still(self, now_s: float) -> None:
        """Start over: what was heard before tells nothing about now."""
        self.since_s, self.answers = now_s, {}
        self.adverts = {who: (first_s, now_s) for who, (first_s, _) in self.adverts.items()}

    def judge(self, now_s: float) -> str | None:
        """Return why this host may not hold the address now, "" when it may, None when that is not known yet."""
        held_s, last_s = self.held_s(), max((last_s for _, last_s in self.adverts.values()), default=0.0)
        silent = now_s - last_s >= SILENT_S
        now = Situation.HOLDS if held_s is not None else Situation.SILENT if silent else Situation.HEARS
        if now is not self.situation:
            self.situation, self.since_s, self.answers = now, now_s, {}
        grace_s = {Situation.HEARS: 0.0, Situation.SILENT: STANDBY_S, Situation.HOLDS: HOLDER_S}[now]
        if now_s - self.since_s < grace_s:
            return None
        answers = self._recent_answers(now_s)
        witness = Witness.UNKNOWN if answers else self.gateway.says(now_s, self.since_s, held_s)
        view = EdgeView(held_s, not silent, answers, self._count(now_s), witness, self._better(now_s))
        return why_not(self.own, view)

    def _better(self, now_s: float) -> tuple[str, ...]:
        lost = self.gateway.uplink and self.gateway.uplink.is_lost(now_s)
        return tuple(other for other, at_s in sorted(self.sound.items()) if lost and now_s - at_s < GAP_S)

    def _recent_answers(self, now_s: float) -> Mapping[str, Mapping[str, float]]:
        for_s = HOLDER_S if self.situation is Situation.HOLDS else ANSWER_S
        return {other: holders for other, (at_s, holders) in self.answers.items() if now_s - at_s < for_s}

    def _count(self, now_s: float) -> int:
        return 1 + sum(now_s - at_s < self.memory_s for at_s in self.known.values())

    def pause_s(self, now_s: float) -> float:
        """Return how long to wait before the others are asked again."""
        if self.situation is Situation.HEARS:
            return CALM_S
        if self.is_answered(now_s) and self.situation is Situation.HOLDS:
            return HOLDING_S
        return DOUBT_S if now_s - max(self.since_s, self.gateway.alone_s) < HASTE_S else LASTING_S

    def is_answered(self, now_s: float) -> bool:
        """Return whether any other host has answered of late."""
        return any(now_s - at_s < 2 * HOLDING_S for at_s, _ in self.answers.values())


def written(holders: Mapping[str, float]) -> str:
    """Write an answer: who holds the address, each with the seconds since."""
    return " ".join([TELL, *(f"{holder}={held_s:.3f}" for holder, held_s in sorted(holders.items()))])


def read(text: str) -> dict[str, float]:
    """Read an answer; one that makes no sense names nobody."""
    kind, *words = text.split() or [""]
    pairs = [word.partition("=") for word in words if kind == TELL]
    with suppress(ValueError):
        return {holder: float(held_s) for holder, _, held_s in pairs}
    return {}


class Lines:
    """The sockets: one that answers, one to each other host, one that hears adverts. ``hosts``: their addresses."""

    def __init__(
        self,
        peers: Peers,
        hosts: Mapping[str, str],
        port: int,
        router: int,
        adverts: socket.socket | None,
        pings: Pings | None,
    ) -> None:
        self.peers, self.router, self.adverts, self.pings = peers, router, adverts, pings
        self.pinged_s = 0.0
        self.names = {hosts[other]: other for other in peers.others}
        self.door = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.door.bind((hosts[peers.own], port))
        self.calls: dict[socket.socket, str] = {}
        for other in peers.others:
            call = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            call.bind((hosts[peers.own], 0))
            call.connect((hosts[other], port))
            self.calls[call] = other
        for each in (self.door, *self.calls):
            each.setblocking(False)

    def ask(self) -> None:
        """Ask all others; what fails at once (no route) is like an answer that does not come."""
        for call in self.calls:
            try:
                call.send(ASK)
            except ConnectionRefusedError:
                self._refused(call)
            except OSError:
                continue
        now_s = time.monotonic()
        if self.pings and (not self.peers.is_answered(now_s) or now_s - self.pinged_s > self.pings.every_s):
            self.pings.ask(self.peers.situation is Situation.HOLDS, self.peers.situation is Situation.SILENT)
            self.pinged_s = now_s

    def look(self) -> None:
        """Take in the adverts, and the answers of the gateway, that have come since the last look."""
        if self.pings:
            self.pings.look(time.monotonic())
        with suppress(BlockingIOError):
            while self.adverts:
                data, (sender, _) = self.adverts.recvfrom(2048)
                # After the header of IP: version and type, router, priority. It may be too short.
                _, router, priority = (data[4 * (data[0] & 15) :] + bytes(3))[:3]
                if router == self.router and sender in self.names:
                    self.peers.hear(self.names[sender], priority, time.monotonic())

    def hear(self, for_s: float) -> None:
        """Answer, and take answers in, for some seconds."""
        until_s = time.monotonic() + for_s
        while (left_s := until_s - time.monotonic()) > 0:
            for ready in select.select([self.door, *self.calls], [], [], left_s)[0]:
                try:
                    data, sender = ready.recvfrom(2048)
                except ConnectionRefusedError:
                    self._refused(ready)
                except OSError:
                    continue
                else:
                    self._take(ready, data, sender)

    def _refused(self, call: socket.socket) -> None:
        """Note a host that is there and knows nothing: its service is being restarted, say."""
        self.peers.take(self.calls[call], "", time.monotonic())

    def _take(self, ready: socket.socket, data: bytes, sender: tuple[str, int]) -> None:
        now_s = time.monotonic()
        if ready is not self.door:
            self.peers.take(self.calls[ready], data.decode("ascii", "replace"), now_s)
        elif data == ASK and sender[0] in self.names:
            with suppress(OSError):
                self.door.sendto(self.peers.answer(now_s).encode(), sender)


def hears_adverts() -> socket.socket:
    """Return a socket that gets a copy of every advert that reaches this host."""
    made = socket.socket(socket.AF_INET, socket.SOCK_RAW, VRRP)
    made.setblocking(False)
    return made


def keep_asking(lines: Lines, report: Callable[[str], None], report_alone: Callable[[bool], None]) -> None:
    """Ask, answer and judge for ever.

    Tell why this host may not hold the address ("": it may), and whether no other one answers, when either changes.
    """
    peers, asked_s, verdict, seen_s, alone = lines.peers, 0.0, "", time.monotonic(), False
    while True:
        now_s = time.monotonic()
        lines.look()
        if now_s - seen_s > HOLDING_S + LATE_S:
            peers.stood_still(now_s)
        found = peers.judge(now_s)
        if found is not None and bool(found) != bool(verdict):
            report(found)
            verdict = found
        if alone != (now_s - peers.gateway.alone_s > GAP_S):
            report_alone(alone := not alone)
        if now_s - asked_s >= peers.pause_s(now_s):
            lines.ask()
            asked_s = now_s
        seen_s = now_s
        lines.hear(min(LOOK_S if peers.situation is Situation.HEARS else HOLDING_S, peers.pause_s(now_s)))
