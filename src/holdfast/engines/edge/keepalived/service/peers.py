"""UDP queries between edge hosts: which hosts are alive, and which one holds the floating address.

Only the holder of the address sends VRRP advertisements (adverts). A standby that misses them cannot distinguish a
dead holder from a dead link, and the holder does not notice that they are lost. So every host also answers UDP
queries, which still get through if only adverts are dropped. If the link between two hosts is cut, a third host can
report which of them is the holder.
"""

import select
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from enum import Enum

from .gateway import MAX_GAP_S, Gateway, GatewayVerdict, Pings, ip_header_length
from .quorum import EdgeView, reason_to_yield

VRRP_PROTOCOL, RESIGN_PRIORITY = 112, 0
QUERY, ANSWER_PREFIX = b"who holds?", "holds"
# A host appends this to its answer if it has a separate public interface (an uplink), and that interface works.
UPLINK_HEALTHY_SUFFIX = " +uplink"
# Adverts come every 0.02 s, and keepalived on the first standby takes over after 0.25 s without one. This program
# must decide before that. It reads the adverts in batches, every `ADVERT_POLL_S`. After `ADVERT_SILENCE_S` without an
# advert it queries the peers, and `STANDBY_GRACE_S` later it decides. Because of the batching, the queries go out
# 0.08 to 0.12 s after the last advert.
ADVERT_POLL_S, ADVERT_SILENCE_S = 0.04, 0.07
# For this long after receiving an advert, a host reports the sender as a holder. The time is short, so that a dead
# holder is no longer reported when a standby decides whether to take over.
ADVERT_VALID_S = 0.08
# How long a host waits for answers after its `Situation` has changed. A holder waits longer, because its peers may
# be busy, and a slow link has a round trip of 0.4 s. As a result, a holder that is cut off gives up the address a
# little later than a standby takes it.
HOLDER_GRACE_S, STANDBY_GRACE_S = 0.9, 0.05
# How long a standby relies on a peer's answer.
ANSWER_VALID_S = 0.25
# The query interval of a standby that receives adverts (it only counts the live peers), and that of the holder.
IDLE_QUERY_S, HOLDER_QUERY_S = 1.0, 0.2
# When adverts or answers are missing, a host sends queries at the fast interval for `FAST_QUERY_PERIOD_S`, and then
# at the slow one. It needs many attempts, because with 30 % packet loss half of the queries go unanswered.
FAST_QUERY_S, SLOW_QUERY_S = 0.02, 0.1
FAST_QUERY_PERIOD_S = 10.0
# If the loop of `poll_peers_forever` is late by more than this, the host was stalled, and its data on the peers
# is stale.
STALL_S = 0.1


class Situation(Enum):
    """A host's situation.

    - ``GETS_ADVERTS``: it is a standby, and receives the holder's adverts.
    - ``HOLDER``: it holds the address.
    - ``MISSES_ADVERTS``: it is a standby, and the holder's adverts have stopped.
    """

    GETS_ADVERTS, HOLDER, MISSES_ADVERTS = range(3)


class Peers:
    """The adverts and answers that this host has received, timed by its monotonic clock.

    ``held_s`` returns how long this host has held the address, or None. A peer that has been silent for ``memory_s``
    counts as gone, and the others decide without it.
    """

    def __init__(
        self,
        own_name: str,
        peer_names: Sequence[str],
        held_s: Callable[[], float | None],
        memory_s: float,
        gateway: Gateway,
    ) -> None:
        self.own_name, self.peer_names = own_name, peer_names
        self.held_s, self.memory_s, self.gateway = held_s, memory_s, gateway
        self.situation, self.situation_since_s = Situation.GETS_ADVERTS, time.monotonic()
        # The times of the first and the latest advert, by holder.
        self.adverts: dict[str, tuple[float, float]] = {}
        # Each peer's latest answer: when it arrived, and the holders that it names (see `parse_answer`).
        self.answers: dict[str, tuple[float, dict[str, float]]] = {}
        self.last_answer_s: dict[str, float] = {}
        # When each peer last reported a healthy uplink.
        self.healthy_uplink_s: dict[str, float] = {}

    def record_advert(self, holder: str, priority: int, now_s: float) -> None:
        """Record an advert. Priority 0 means that the holder resigns."""
        if priority == RESIGN_PRIORITY:
            self.adverts.pop(holder, None)
        else:
            first_s, last_s = self.adverts.get(holder, (now_s, now_s))
            was_interrupted = now_s - last_s >= ADVERT_SILENCE_S
            self.adverts[holder] = (now_s if was_interrupted else first_s, now_s)

    def record_answer(self, peer: str, text: str, now_s: float) -> None:
        """Record a peer's answer."""
        self.last_answer_s[peer] = now_s
        self.answers[peer] = (now_s, parse_answer(text.removesuffix(UPLINK_HEALTHY_SUFFIX)))
        if text.endswith(UPLINK_HEALTHY_SUFFIX):
            self.healthy_uplink_s[peer] = now_s
        else:
            self.healthy_uplink_s.pop(peer, None)
        self.gateway.reset(now_s)

    def make_answer(self, now_s: float) -> str:
        """Return this host's answer to a query."""
        uplink = self.gateway.uplink
        suffix = UPLINK_HEALTHY_SUFFIX if uplink and uplink.is_healthy(now_s) else ""
        return format_answer(self.observed_holders(now_s)) + suffix

    def observed_holders(self, now_s: float) -> dict[str, float]:
        """Return how long each holder has held the address. Only this host and the senders of adverts count."""
        held_s = self.held_s()
        remote_holders = {
            holder: now_s - first_s
            for holder, (first_s, last_s) in self.adverts.items()
            if now_s - last_s < ADVERT_VALID_S
        }
        return remote_holders if held_s is None else {self.own_name: held_s} | remote_holders

    def reset_after_stall(self, now_s: float) -> None:
        """Start over after this host was stalled: earlier observations are stale."""
        self.situation_since_s, self.answers = now_s, {}
        self.adverts = {holder: (first_s, now_s) for holder, (first_s, _) in self.adverts.items()}

    def find_reason_to_yield(self, now_s: float) -> str | None:
        """Return the reason why this host must not hold the address, "" if it may, or None if undecided."""
        held_s = self.held_s()
        last_advert_s = max((last_s for _, last_s in self.adverts.values()), default=0.0)
        misses_adverts = now_s - last_advert_s >= ADVERT_SILENCE_S
        if held_s is not None:
            situation = Situation.HOLDER
        else:
            situation = Situation.MISSES_ADVERTS if misses_adverts else Situation.GETS_ADVERTS
        if situation is not self.situation:
            self.situation, self.situation_since_s, self.answers = situation, now_s, {}
        grace_periods_s = {Situation.MISSES_ADVERTS: STANDBY_GRACE_S, Situation.HOLDER: HOLDER_GRACE_S}
        if now_s - self.situation_since_s < grace_periods_s.get(situation, 0.0):
            return None
        answers = self._recent_answers(now_s)
        verdict = GatewayVerdict.UNKNOWN if answers else self.gateway.verdict(now_s, self.situation_since_s, held_s)
        view = EdgeView(
            held_s=held_s,
            receives_adverts=not misses_adverts,
            peer_reports=answers,
            host_count=self._count_known_hosts(now_s),
            gateway_verdict=verdict,
            peers_with_uplink=self._peers_with_better_uplink(now_s),
        )
        return reason_to_yield(self.own_name, view)

    def _peers_with_better_uplink(self, now_s: float) -> tuple[str, ...]:
        if not (self.gateway.uplink and self.gateway.uplink.is_lost(now_s)):
            return ()
        return tuple(peer for peer, at_s in sorted(self.healthy_uplink_s.items()) if now_s - at_s < MAX_GAP_S)

    def _recent_answers(self, now_s: float) -> Mapping[str, Mapping[str, float]]:
        max_age_s = HOLDER_GRACE_S if self.situation is Situation.HOLDER else ANSWER_VALID_S
        return {peer: holders for peer, (at_s, holders) in self.answers.items() if now_s - at_s < max_age_s}

    def _count_known_hosts(self, now_s: float) -> int:
        return 1 + sum(now_s - at_s < self.memory_s for at_s in self.last_answer_s.values())

    def query_interval_s(self, now_s: float) -> float:
        """Return how long to wait before the next query."""
        if self.situation is Situation.GETS_ADVERTS:
            return IDLE_QUERY_S
        if self.has_recent_answer(now_s) and self.situation is Situation.HOLDER:
            return HOLDER_QUERY_S
        unanswered_for_s = now_s - max(self.situation_since_s, self.gateway.last_peer_contact_s)
        return FAST_QUERY_S if unanswered_for_s < FAST_QUERY_PERIOD_S else SLOW_QUERY_S

    def has_recent_answer(self, now_s: float) -> bool:
        """Return whether any peer has answered recently."""
        return any(now_s - at_s < 2 * HOLDER_QUERY_S for at_s, _ in self.answers.values())


def format_answer(holders: Mapping[str, float]) -> str:
    """Format an answer: each holder of the address, and for how many seconds it has held it."""
    return " ".join([ANSWER_PREFIX, *(f"{holder}={held_s:.3f}" for holder, held_s in sorted(holders.items()))])


def parse_answer(text: str) -> dict[str, float]:
    """Parse an answer; return no holders if it is malformed."""
    words = text.split()
    if not words or words[0] != ANSWER_PREFIX:
        return {}
    pairs = [word.partition("=") for word in words[1:]]
    with suppress(ValueError):
        return {holder: float(held_s) for holder, _, held_s in pairs}
    return {}


class PeerSockets:
    """The sockets through which this host talks to its peers.

    ``listener`` answers the peers' queries. This host sends its own queries through one socket for each peer.
    ``adverts`` receives the VRRP adverts.
    """

    def __init__(
        self,
        peers: Peers,
        hosts: Mapping[str, str],
        port: int,
        router_id: int,
        adverts: socket.socket | None,
        pings: Pings | None,
    ) -> None:
        self.peers, self.router_id, self.adverts, self.pings = peers, router_id, adverts, pings
        self.last_ping_s = 0.0
        self.peer_by_address = {hosts[peer]: peer for peer in peers.peer_names}
        self.listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.listener.bind((hosts[peers.own_name], port))
        self.peer_by_socket: dict[socket.socket, str] = {}
        for peer in peers.peer_names:
            peer_socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            peer_socket.bind((hosts[peers.own_name], 0))
            peer_socket.connect((hosts[peer], port))
            self.peer_by_socket[peer_socket] = peer
        for sock in (self.listener, *self.peer_by_socket):
            sock.setblocking(False)

    def query_peers(self) -> None:
        """Query all peers. An immediate error, such as a missing route, counts as no answer."""
        for peer_socket in self.peer_by_socket:
            try:
                peer_socket.send(QUERY)
            except ConnectionRefusedError:
                self._record_refusal(peer_socket)
            except OSError:
                continue
        now_s = time.monotonic()
        lacks_answers = not self.peers.has_recent_answer(now_s)
        if self.pings and (lacks_answers or now_s - self.last_ping_s > self.pings.interval_s):
            situation = self.peers.situation
            self.pings.send(situation is Situation.HOLDER, situation is Situation.MISSES_ADVERTS)
            self.last_ping_s = now_s

    def read_pending(self) -> None:
        """Read the adverts and ping replies that have arrived since the last call."""
        if self.pings:
            self.pings.receive_replies(time.monotonic())
        with suppress(BlockingIOError):
            while self.adverts:
                data, (sender, _) = self.adverts.recvfrom(2048)
                # The three bytes after the IP header are the version and type, the router ID, and the priority. The
                # packet is padded, in case it is truncated.
                _, router, priority = (data[ip_header_length(data) :] + bytes(3))[:3]
                if router == self.router_id and sender in self.peer_by_address:
                    self.peers.record_advert(self.peer_by_address[sender], priority, time.monotonic())

    def serve(self, duration_s: float) -> None:
        """Answer queries and receive answers for ``duration_s``."""
        deadline_s = time.monotonic() + duration_s
        while (remaining_s := deadline_s - time.monotonic()) > 0:
            for ready_socket in select.select([self.listener, *self.peer_by_socket], [], [], remaining_s)[0]:
                try:
                    data, sender = ready_socket.recvfrom(2048)
                except ConnectionRefusedError:
                    self._record_refusal(ready_socket)
                except OSError:
                    continue
                else:
                    self._handle_datagram(ready_socket, data, sender)

    def _record_refusal(self, peer_socket: socket.socket) -> None:
        """Record an empty answer: the peer is alive, but its vip-watch is not listening, as during a restart."""
        self.peers.record_answer(self.peer_by_socket[peer_socket], "", time.monotonic())

    def _handle_datagram(self, ready_socket: socket.socket, data: bytes, sender: tuple[str, int]) -> None:
        now_s = time.monotonic()
        if ready_socket is not self.listener:
            self.peers.record_answer(self.peer_by_socket[ready_socket], data.decode("ascii", "replace"), now_s)
        elif data == QUERY and sender[0] in self.peer_by_address:
            with suppress(OSError):
                self.listener.sendto(self.peers.make_answer(now_s).encode(), sender)


def open_advert_socket() -> socket.socket:
    """Return a raw socket that receives a copy of every advert that reaches this host."""
    sock = socket.socket(socket.AF_INET, socket.SOCK_RAW, VRRP_PROTOCOL)
    sock.setblocking(False)
    return sock


def poll_peers_forever(
    sockets: PeerSockets, report_yield: Callable[[str], None], report_alone: Callable[[bool], None]
) -> None:
    """Query the peers, answer them and judge the situation, forever.

    The callbacks are called on each change. ``report_yield`` receives the reason to give up the address, or "" if
    there is none. ``report_alone`` receives True when all peers fall silent, and False when one answers again.
    """
    peers, reported_reason, is_alone = sockets.peers, "", False
    last_query_s, last_loop_s = 0.0, time.monotonic()
    while True:
        now_s = time.monotonic()
        sockets.read_pending()
        if now_s - last_loop_s > HOLDER_QUERY_S + STALL_S:
            peers.reset_after_stall(now_s)
        reason = peers.find_reason_to_yield(now_s)
        if reason is not None and bool(reason) != bool(reported_reason):
            report_yield(reason)
            reported_reason = reason
        are_peers_silent = now_s - peers.gateway.last_peer_contact_s > MAX_GAP_S
        if are_peers_silent != is_alone:
            is_alone = are_peers_silent
            report_alone(is_alone)
        if now_s - last_query_s >= peers.query_interval_s(now_s):
            sockets.query_peers()
            last_query_s = now_s
        last_loop_s = now_s
        max_wait_s = ADVERT_POLL_S if peers.situation is Situation.GETS_ADVERTS else HOLDER_QUERY_S
        sockets.serve(min(max_wait_s, peers.query_interval_s(now_s)))
