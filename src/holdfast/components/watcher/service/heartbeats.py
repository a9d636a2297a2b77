"""Who is alive: datagrams to and from every peer, and two further questions to one that has fallen silent."""

import http.client
import selectors
import socket
import ssl
import threading
import time

from holdfast.host import peers

from .settings import Settings

# Ten datagrams a second: with 30 % of them lost, ten in a row are lost once in 170,000 times.
BEAT_S = 0.1
# Silence that is worth two more questions; that is worth a doubt in the dcs; that is worth acting upon. A stop of
# 0.8 s (a stalled disk, a snapshot) must not be enough to act: for others it lasts a beat longer, and until the woken
# host has found a processor for its next one (1.05 to 1.15 s of silence were seen).
ODD_S, DOUBT_S, GONE_S = 0.3, 0.6, 1.2
# Our own loop came late by more than this: we were stopped ourselves, and know nothing about the others.
STOPPED_S = 0.3
ASK_S = 0.3
# A datagram names the peers that were heard within this: two beats and a bit.
NAMED_S = 0.25
GREETING = "holdfast-watch"
ALONE, WELL = "alone", "well"


class Heartbeats:
    """When each peer gave its last sign of life, on this host's monotonic clock. Shared by threads.

    ``heard``: its last sign of life. ``named``: its last datagram, whatever it said. ``reached``: the last proof that
    it hears this host as well. ``alone``: this host reaches nobody that counts, and says so: it wants to be given up.
    ``stops``: how often this host itself stood still. ``woken``: when it last did so long enough to be doubted.
    ``odd``: set while a peer is silent or no majority is reached; who looks into that can sleep until then.
    """

    def __init__(self, settings: Settings) -> None:
        self.name = settings.name
        self.peers = {k: v for k, v in settings.hosts.items() if k != settings.name}
        self.address, self.port = settings.hosts[settings.name], settings.port
        self.heard = dict.fromkeys(self.peers, time.monotonic())
        self.named, self.reached = dict(self.heard), dict(self.heard)
        self.alone = False
        self.stops, self.woken = 0, 0.0
        self.beaten = time.monotonic()
        self.unasked = ""
        self.odd = threading.Event()

    def silent(self, for_s: float) -> frozenset[str]:
        """Return the peers without a sign of life for so many seconds; none while this host's own beats stay out."""
        now = time.monotonic()
        if now - self.beaten > BEAT_S + STOPPED_S:
            return frozenset()
        return frozenset(name for name, at in self.heard.items() if now - at >= for_s)

    def reaches_majority(self, within_s: float) -> bool:
        """Return whether a majority of all hosts, this one included, was reached both ways within so many seconds."""
        now = time.monotonic()
        near = 1 + sum(now - at < within_s for at in self.reached.values())
        return near > (len(self.peers) + 1) // 2

    def reached_since(self, moment: float) -> bool:
        """Return whether any other host was reached both ways after a moment."""
        return any(at > moment for at in self.reached.values())

    def slept_since(self, moment: float) -> bool:
        """Return whether this host stood still after a moment for so long that the others doubt it."""
        # Right after that the thread that notes it may not have had its turn yet.
        return self.woken > moment or time.monotonic() - self.beaten > DOUBT_S

    def answers(self, name: str) -> None:
        """Note that a peer lives and that packets go both ways."""
        self.heard[name] = self.reached[name] = time.monotonic()

    def hears(self, name: str, text: str, late: bool) -> None:
        """Note a datagram. ``late``: it may have waited while this host was stopped, so what it tells is old."""
        now = time.monotonic()
        self.named[name] = now
        greeting, _, said = text.partition(" ")
        state, *near = said.split()
        if greeting == GREETING and state != ALONE:
            self.heard[name] = now
        if self.name in near and not late:
            self.reached[name] = now

    def says(self) -> str:
        """Return the text of a datagram: how this host is, and whom it hears."""
        now = time.monotonic()
        near = [name for name, at in self.named.items() if now - at < NAMED_S]
        return " ".join([GREETING, ALONE if self.alone else WELL, *near])

    def forgive(self, gap_s: float) -> None:
        """Leave the time in which this host itself was stopped out of everybody's silence."""
        self.stops += 1
        if gap_s >= DOUBT_S:
            self.woken = time.monotonic()
        for name in self.heard:
            self.heard[name] = min(time.monotonic(), self.heard[name] + gap_s)


def beat(heartbeats: Heartbeats) -> None:
    """Send and receive datagrams and answer questions, for ever. A thread of its own, so that nothing delays it."""
    names = {address: name for name, address in heartbeats.peers.items()}
    with selectors.DefaultSelector() as found:
        datagrams = _socket(socket.SOCK_DGRAM, heartbeats)
        calls = _socket(socket.SOCK_STREAM, heartbeats)
        calls.listen(16)
        found.register(datagrams, selectors.EVENT_READ)
        found.register(calls, selectors.EVENT_READ)
        due = last = time.monotonic()
        while True:
            ready = found.select(max(0.0, due - time.monotonic()))
            now = time.monotonic()
            if late := now - last > BEAT_S + STOPPED_S:
                heartbeats.forgive(now - last)
            for key, _ in ready:
                if key.fileobj is datagrams:
                    _hear(datagrams, names, heartbeats, late)
                else:
                    _answer(calls, heartbeats.alone)
            last = heartbeats.beaten = now
            if now >= due:
                due = now + BEAT_S
                _send(datagrams, heartbeats)
                well = heartbeats.reaches_majority(ODD_S) and not heartbeats.silent(ODD_S)
                heartbeats.odd.clear() if well else heartbeats.odd.set()


def _socket(kind: socket.SocketKind, heartbeats: Heartbeats) -> socket.socket:
    made = socket.socket(socket.AF_INET, kind)
    made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    made.bind((heartbeats.address, heartbeats.port))
    made.setblocking(False)
    return made


def _send(datagrams: socket.socket, heartbeats: Heartbeats) -> None:
    text = heartbeats.says().encode()
    for address in heartbeats.peers.values():
        try:
            datagrams.sendto(text, (address, heartbeats.port))
        except OSError:
            # No route, or a full buffer: the peer will miss it as it misses a lost one.
            continue


def _hear(datagrams: socket.socket, names: dict[str, str], heartbeats: Heartbeats, late: bool) -> None:
    """Hear one datagram; when this host was stopped, all that have waited meanwhile, as they are all late."""
    try:
        while True:
            text, (address, _) = datagrams.recvfrom(4096)
            if address in names:
                heartbeats.hears(names[address], text.decode("ascii", "replace"), late)
            if not late:
                return
    except OSError:
        return


def _answer(calls: socket.socket, alone: bool) -> None:
    try:
        call, _ = calls.accept()
        with call:
            call.send(b"alone\n" if alone else b"alive\n")
    except OSError:
        return


def question(heartbeats: Heartbeats) -> None:
    """Ask the peers whose datagrams stay out whether their service answers, for ever. A thread of its own.

    A refusal is a sign of life too: the host is up, only this service is not. A connection that is taken but never
    answered is none: a host whose programs have all stopped takes connections as well.
    """
    while heartbeats.odd.wait():
        for name in heartbeats.silent(ODD_S):
            if _is_alive(heartbeats.peers[name], heartbeats.port):
                heartbeats.answers(name)
        time.sleep(BEAT_S)


def _is_alive(address: str, port: int) -> bool:
    try:
        with socket.create_connection((address, port), ASK_S) as call:
            return call.recv(6) == b"alive\n"
    except (ConnectionRefusedError, ConnectionResetError):
        return True
    except OSError:
        return False


def question_database(heartbeats: Heartbeats, settings: Settings, context: ssl.SSLContext) -> None:
    """Ask the database's own API of silent peers, for ever: the host lives even if our service hangs there.

    The fenced host (``unasked``) is not asked: our own fence refuses these connections.
    """
    database = settings.database
    while heartbeats.odd.wait():
        for name in heartbeats.silent(ODD_S):
            url = f"https://{heartbeats.peers[name]}:{database.api_port}"
            if name == heartbeats.unasked or not _answers(url, database.status_path, context):
                continue
            # The fence may have been raised meanwhile.
            if name != heartbeats.unasked:
                heartbeats.answers(name)
        time.sleep(BEAT_S)


def _answers(url: str, path: str, context: ssl.SSLContext) -> bool:
    try:
        peers.get(object, url, path, context, ASK_S)
    except ValueError:
        # A bad status or body is an answer, too.
        return True
    except (OSError, http.client.HTTPException):
        return False
    return True
