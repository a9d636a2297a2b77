"""Track which peers are alive: heartbeat datagrams, and two further checks of a peer that has gone silent.

A host counts as *paused* while this service gets no CPU time, for example because its virtual machine is frozen.
"""

import http.client
import selectors
import socket
import ssl
import threading
import time
from contextlib import suppress

from holdfast.host import peers

from .settings import WatcherSettings

# A host sends ten datagrams a second. Even with 30 % packet loss, the chance of losing ten in a row is 1 in 170,000.
HEARTBEAT_S = 0.1
# After SUSPECT_S of silence, a peer is checked over TCP. After DOUBT_S, a silent leader is *doubted*, that is, its
# silence is reported in the dcs (etcd). After GONE_S, it may be fenced (see `protocol.py`).
# GONE_S is chosen so that a pause of 0.8 s (a stalled disk, a snapshot) causes no fencing. Peers see such a pause as
# a silence of 1.05 to 1.15 s, which includes the gaps between heartbeats before and after the pause.
SUSPECT_S, DOUBT_S, GONE_S = 0.3, 0.6, 1.2
# If the heartbeat loop is late by more than this, this host was paused, and the peers' silence proves nothing.
PAUSE_THRESHOLD_S = 0.3
CHECK_TIMEOUT_S = 0.3
# Each datagram lists the peers that its sender has heard within this time, which is a little over two heartbeats.
LISTED_WITHIN_S = 0.25
DATAGRAM_PREFIX = "holdfast-watch"
# The two states that a datagram can report about its sender.
ISOLATED, CONNECTED = "alone", "well"


class Heartbeats:
    """What this host knows about its peers' liveness. Shared between threads. Times are monotonic.

    - ``alive_at``: for each peer, the time of its last sign of life.
    - ``received_at``: for each peer, the time of its last datagram, regardless of its content.
    - ``reached_at``: for each peer, the last time at which messages were known to pass in both directions.
    - ``is_isolated``: this host has blocked its database's clients (see `self_fencing.py`), and asks its peers to
      treat it as dead.
    - ``pause_count``: how often this host was paused.
    - ``resumed_at``: the end of this host's last pause that was long enough for its peers to doubt it.
    - ``fenced_peer``: the peer that this host has fenced; "" for none.
    - ``peer_trouble``: an event that is set while a peer is silent, or while this host cannot reach a majority.
    """

    def __init__(self, settings: WatcherSettings) -> None:
        self.name = settings.name
        self.peers = {name: address for name, address in settings.hosts.items() if name != settings.name}
        self.address, self.port = settings.hosts[settings.name], settings.port
        self.alive_at = dict.fromkeys(self.peers, time.monotonic())
        self.received_at, self.reached_at = dict(self.alive_at), dict(self.alive_at)
        self.is_isolated = False
        self.pause_count, self.resumed_at = 0, 0.0
        self.last_loop_at = time.monotonic()
        self.fenced_peer = ""
        self.peer_trouble = threading.Event()

    def silent_peers(self, min_silence_s: float) -> frozenset[str]:
        """Return the peers silent for at least ``min_silence_s``.

        The result is empty while this host's own heartbeat loop is late.
        """
        now = time.monotonic()
        if now - self.last_loop_at > HEARTBEAT_S + PAUSE_THRESHOLD_S:
            return frozenset()
        return frozenset(name for name, seen_at in self.alive_at.items() if now - seen_at >= min_silence_s)

    def reaches_majority(self, within_s: float) -> bool:
        """Return whether a majority of hosts, including this one, was reached both ways within ``within_s``."""
        now = time.monotonic()
        reached_peers = [name for name, seen_at in self.reached_at.items() if now - seen_at < within_s]
        host_count = len(self.peers) + 1
        return len(reached_peers) + 1 > host_count // 2

    def reached_since(self, moment: float) -> bool:
        """Return whether any peer was reached both ways after ``moment``."""
        return any(seen_at > moment for seen_at in self.reached_at.values())

    def was_paused_since(self, moment: float) -> bool:
        """Return whether this host was paused after ``moment``, for long enough that its peers doubt it."""
        # Right after a pause, the heartbeat thread may not have recorded it yet.
        return self.resumed_at > moment or time.monotonic() - self.last_loop_at > DOUBT_S

    def record_reply(self, name: str) -> None:
        """Record that a peer is alive and reachable both ways."""
        self.alive_at[name] = self.reached_at[name] = time.monotonic()

    def record_datagram(self, name: str, text: str, is_late: bool) -> None:
        """Record a datagram from the peer ``name``.

        ``is_late`` means that this host was just paused, so the datagram may be outdated.
        """
        now = time.monotonic()
        self.received_at[name] = now
        prefix, _, body = text.partition(" ")
        state, _, peer_list = body.partition(" ")
        heard_peers = peer_list.split()
        if prefix == DATAGRAM_PREFIX and state and state != ISOLATED:
            self.alive_at[name] = now
        if self.name in heard_peers and not is_late:
            self.reached_at[name] = now

    def build_datagram(self) -> str:
        """Return the text of a heartbeat: this host's state, and the peers that it has heard recently."""
        now = time.monotonic()
        heard_peers = [name for name, seen_at in self.received_at.items() if now - seen_at < LISTED_WITHIN_S]
        return " ".join([DATAGRAM_PREFIX, ISOLATED if self.is_isolated else CONNECTED, *heard_peers])

    def discount_pause(self, gap_s: float) -> None:
        """Subtract a pause of this host from every peer's silence."""
        self.pause_count += 1
        if gap_s >= DOUBT_S:
            self.resumed_at = time.monotonic()
        for name in self.alive_at:
            self.alive_at[name] = min(time.monotonic(), self.alive_at[name] + gap_s)


def exchange_heartbeats(heartbeats: Heartbeats) -> None:
    """Exchange heartbeats and answer liveness checks. Runs forever in its own thread, so nothing delays it."""
    names_by_address = {address: name for name, address in heartbeats.peers.items()}
    with selectors.DefaultSelector() as selector:
        udp_socket = _bind_socket(socket.SOCK_DGRAM, heartbeats)
        listener = _bind_socket(socket.SOCK_STREAM, heartbeats)
        listener.listen(16)
        selector.register(udp_socket, selectors.EVENT_READ)
        selector.register(listener, selectors.EVENT_READ)
        next_beat_at = previous_loop_at = time.monotonic()
        while True:
            events = selector.select(max(0.0, next_beat_at - time.monotonic()))
            now = time.monotonic()
            is_late = now - previous_loop_at > HEARTBEAT_S + PAUSE_THRESHOLD_S
            if is_late:
                heartbeats.discount_pause(now - previous_loop_at)
            for key, _ in events:
                if key.fileobj is udp_socket:
                    _receive(udp_socket, names_by_address, heartbeats, is_late)
                else:
                    _answer_check(listener, heartbeats.is_isolated)
            previous_loop_at = heartbeats.last_loop_at = now
            if now >= next_beat_at:
                next_beat_at = now + HEARTBEAT_S
                _send(udp_socket, heartbeats)
                is_healthy = heartbeats.reaches_majority(SUSPECT_S) and not heartbeats.silent_peers(SUSPECT_S)
                if is_healthy:
                    heartbeats.peer_trouble.clear()
                else:
                    heartbeats.peer_trouble.set()


def _bind_socket(kind: socket.SocketKind, heartbeats: Heartbeats) -> socket.socket:
    bound_socket = socket.socket(socket.AF_INET, kind)
    bound_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    bound_socket.bind((heartbeats.address, heartbeats.port))
    bound_socket.setblocking(False)
    return bound_socket


def _send(udp_socket: socket.socket, heartbeats: Heartbeats) -> None:
    text = heartbeats.build_datagram().encode()
    for address in heartbeats.peers.values():
        # Without a route, or with a full buffer, the peer just sees a lost datagram.
        with suppress(OSError):
            udp_socket.sendto(text, (address, heartbeats.port))


def _receive(
    udp_socket: socket.socket, names_by_address: dict[str, str], heartbeats: Heartbeats, is_late: bool
) -> None:
    """Receive one datagram or, after a pause of this host, all queued ones, since they are all late."""
    with suppress(OSError):
        while True:
            text, (address, _) = udp_socket.recvfrom(4096)
            if address in names_by_address:
                heartbeats.record_datagram(names_by_address[address], text.decode("ascii", "replace"), is_late)
            if not is_late:
                return


def _answer_check(listener: socket.socket, is_isolated: bool) -> None:
    with suppress(OSError), listener.accept()[0] as connection:
        connection.send(b"alone\n" if is_isolated else b"alive\n")


def check_silent_peers(heartbeats: Heartbeats) -> None:
    """Check over TCP whether the watchers of silent peers answer. Runs forever in its own thread.

    A refused connection is a sign of life: the host is up, and only its watcher is down. An accepted connection
    without a reply is not, because the kernel accepts connections even when all programs have stopped.
    """
    while heartbeats.peer_trouble.wait():
        for name in heartbeats.silent_peers(SUSPECT_S):
            if _is_alive(heartbeats.peers[name], heartbeats.port):
                heartbeats.record_reply(name)
        time.sleep(HEARTBEAT_S)


def _is_alive(address: str, port: int) -> bool:
    try:
        with socket.create_connection((address, port), CHECK_TIMEOUT_S) as connection:
            return connection.recv(6) == b"alive\n"
    except (ConnectionRefusedError, ConnectionResetError):
        return True
    except OSError:
        return False


def check_silent_databases(heartbeats: Heartbeats, settings: WatcherSettings, context: ssl.SSLContext) -> None:
    """Check whether the database API of silent peers answers. Runs forever in its own thread.

    A host may be alive while its watcher hangs. The fenced host is skipped, because this host's fence refuses the
    connections to its API.
    """
    database = settings.database
    while heartbeats.peer_trouble.wait():
        for name in heartbeats.silent_peers(SUSPECT_S):
            url = f"https://{heartbeats.peers[name]}:{database.api_port}"
            if name == heartbeats.fenced_peer or not _api_responds(url, database.status_path, context):
                continue
            # Check again: the peer may have been fenced during the request.
            if name != heartbeats.fenced_peer:
                heartbeats.record_reply(name)
        time.sleep(HEARTBEAT_S)


def _api_responds(url: str, path: str, context: ssl.SSLContext) -> bool:
    try:
        peers.get(object, url, path, context, CHECK_TIMEOUT_S)
    except ValueError:
        # A bad status or body is an answer, too.
        return True
    except (OSError, http.client.HTTPException):
        return False
    return True
