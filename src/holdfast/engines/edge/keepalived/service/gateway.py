"""Find out whether a host that reaches no other edge host is the last survivor, or is itself cut off.

If all other edge hosts are dead, this host must serve. If it is cut off, another host holds the floating address by
now. To tell these cases apart, the host pings its default gateway, which answers unless the host is cut off from
clients too. A ping whose source is the floating address tells more: the gateway sends the reply, like client traffic,
to the host that it believes to be the holder.
"""

import os
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from pathlib import Path

ROUTES = Path("/proc/net/route")
_ECHO_REQUEST, _ECHO_REPLY, _ICMP_HEADER = 8, 0, struct.Struct("!BBHHH")
# Pings from the floating address may lose this many replies by chance, on top of the network's general packet loss.
# More losses mean that the gateway sends the replies to another holder.
TOLERATED_LOSSES = 5
REPLY_TIMEOUT_S = 0.5
# The ping interval in normal operation. These pings establish whether the gateway answers pings at all.
IDLE_PING_INTERVAL_S = 5.0
# If another host takes over, it does so within this time of this host becoming isolated. Replies that are lost later
# must have another cause.
TAKEOVER_S = 10.0
# The ping interval if visitors arrive on a separate interface, the uplink.
UPLINK_PING_INTERVAL_S = 0.5
# An uplink counts as healthy after `UPLINK_SETTLE_S` of replies, and as lost after `UPLINK_SETTLE_S` of silence.
# It stops counting as healthy sooner, after `MAX_GAP_S` of silence. So if the gateway fails for all hosts, the
# address does not move: by the time the holder has lost its uplink, no peer reports a healthy one.
MAX_GAP_S, UPLINK_SETTLE_S = 2.5, 4.5


class GatewayVerdict(Enum):
    """The result of the pings.

    - ``UNKNOWN``: there is no conclusion, for example because the gateway never answers pings.
    - ``SILENT``: the gateway has stopped answering.
    - ``REACHABLE``: the gateway answers.
    - ``ELSEWHERE``: traffic for the floating address goes to another host.
    """

    UNKNOWN, SILENT, REACHABLE, ELSEWHERE = range(4)


class Uplink:
    """The health of a separate public interface, judged by the latest unbroken series of gateway replies."""

    def __init__(self, now_s: float) -> None:
        self.first_reply_s = self.last_reply_s = now_s

    def record_reply(self, now_s: float) -> None:
        """Record a reply from the gateway."""
        if now_s - self.last_reply_s >= MAX_GAP_S:
            self.first_reply_s = now_s
        self.last_reply_s = now_s

    def is_healthy(self, now_s: float) -> bool:
        """Return whether the gateway has answered steadily for at least `UPLINK_SETTLE_S`."""
        return now_s - self.last_reply_s < MAX_GAP_S and self.last_reply_s - self.first_reply_s >= UPLINK_SETTLE_S

    def is_lost(self, now_s: float) -> bool:
        """Return whether the gateway has been silent for at least `UPLINK_SETTLE_S`."""
        return now_s - self.last_reply_s >= UPLINK_SETTLE_S


class Gateway:
    """Counts the pings and replies since the last contact with a peer, and draws a `GatewayVerdict` from them.

    The host's own address and the floating address are counted separately.

    After another host seems to have taken over, the verdict stays ``ELSEWHERE`` for ``takeover_memory_s``.
    """

    def __init__(self, own_address: str, vip: str, takeover_memory_s: float, uplink: Uplink | None = None) -> None:
        self.own_address, self.vip, self.takeover_memory_s, self.uplink = own_address, vip, takeover_memory_s, uplink
        self.pings_sent = {own_address: 0, vip: 0}
        self.replies = dict(self.pings_sent)
        self.last_reply_s = {own_address: 0.0, vip: 0.0}
        self.last_peer_contact_s = self.takeover_seen_s = 0.0

    def reset(self, now_s: float) -> None:
        """Reset the counters, because another edge host has responded."""
        self.pings_sent, self.replies = dict.fromkeys(self.pings_sent, 0), dict.fromkeys(self.pings_sent, 0)
        self.last_peer_contact_s, self.takeover_seen_s = now_s, 0.0

    def record_reply(self, address: str, now_s: float) -> None:
        """Record a reply for the host's own address or the floating address."""
        self.replies[address] += 1
        self.last_reply_s[address] = now_s
        if self.uplink and address == self.own_address:
            self.uplink.record_reply(now_s)

    def pings_to_send(
        self, gateway_address: str, is_holder: bool, misses_adverts: bool
    ) -> dict[str, tuple[str, str]]:
        """Map each address under test (``own_address`` or ``vip``) to the source and the target of its ping.

        On a separate uplink the source is "", which lets the kernel choose it. The uplink's gateway could not reply
        to ``own_address``, because it has no route to the network that the hosts use among themselves.
        """
        source = "" if self.uplink else self.own_address
        pings = {self.own_address: (source, gateway_address)}
        if is_holder:
            pings[self.vip] = (self.vip, gateway_address)
        return pings

    def reachability(self, now_s: float, since_s: float) -> GatewayVerdict:
        """Return ``REACHABLE`` if the gateway answers this host, else ``SILENT`` or ``UNKNOWN``.

        Only replies after ``since_s`` count.
        """
        own_reply_s = self.last_reply_s[self.own_address]
        # Silence proves nothing if the gateway was not answering even before the peers fell silent.
        if not own_reply_s or own_reply_s < self.last_peer_contact_s - 2 * IDLE_PING_INTERVAL_S:
            return GatewayVerdict.UNKNOWN
        if own_reply_s < max(since_s, now_s - REPLY_TIMEOUT_S):
            # If the gateway fell silent long after the peers did, that is a second, unrelated failure.
            fell_silent_with_peers = own_reply_s < self.last_peer_contact_s + REPLY_TIMEOUT_S + 1
            return GatewayVerdict.SILENT if fell_silent_with_peers else GatewayVerdict.UNKNOWN
        return GatewayVerdict.REACHABLE

    def verdict(self, now_s: float, since_s: float, held_s: float | None) -> GatewayVerdict:
        """Return the conclusion from the pings so far. Only replies after ``since_s`` count.

        ``held_s`` is how long this host has held the address, or None on a standby.
        """
        if (verdict := self.reachability(now_s, since_s)) is not GatewayVerdict.REACHABLE:
            return verdict
        if held_s is not None:
            held_since_s = now_s - held_s
            # One reply while this host was the holder proves that the gateway answers the floating address at all.
            answers_vip = self.last_reply_s[self.vip] > held_since_s
            is_takeover_possible = now_s - max(self.last_peer_contact_s, held_since_s) < TAKEOVER_S
            losses = {address: count - self.replies[address] for address, count in self.pings_sent.items()}
            loses_vip_replies = losses[self.vip] > 2 * losses[self.own_address] + TOLERATED_LOSSES
            if answers_vip and is_takeover_possible and loses_vip_replies:
                self.takeover_seen_s = now_s
        return GatewayVerdict.ELSEWHERE if self._remembers_takeover(now_s) else GatewayVerdict.REACHABLE

    def _remembers_takeover(self, now_s: float) -> bool:
        return bool(self.takeover_seen_s) and now_s - self.takeover_seen_s < self.takeover_memory_s


class RoutedGateway(Gateway):
    """A `Gateway` for networks in which a hosting provider routes the floating address.

    Here ``takeover_memory_s`` is the longest time that the provider needs to move the address.

    In such a network, the replies to pings *from* the floating address arrive late or never. So a standby sends pings
    *to* that address instead. ``is_vip_local`` returns whether the address is on an interface of this host.
    """

    def __init__(
        self,
        own_address: str,
        vip: str,
        takeover_memory_s: float,
        uplink: Uplink | None,
        is_vip_local: Callable[[], bool],
    ) -> None:
        super().__init__(own_address, vip, takeover_memory_s, uplink)
        self.is_vip_local = is_vip_local

    def pings_to_send(
        self, gateway_address: str, is_holder: bool, misses_adverts: bool
    ) -> dict[str, tuple[str, str]]:
        """Return the ping to the gateway, plus one to the floating address while no VRRP adverts arrive."""
        # If the address is configured on this host, as some providers advise, the host would answer its own ping.
        should_ping_vip = misses_adverts and not self.is_vip_local()
        pings = super().pings_to_send(gateway_address, is_holder=False, misses_adverts=misses_adverts)
        if should_ping_vip:
            pings[self.vip] = ("", self.vip)
        return pings

    def verdict(self, now_s: float, since_s: float, held_s: float | None) -> GatewayVerdict:
        """Return the current verdict, from the replies of the gateway and of the floating address."""
        vip_reply_s = self.last_reply_s[self.vip]
        is_vip_answering = vip_reply_s > self.last_peer_contact_s and now_s - vip_reply_s < self.takeover_memory_s
        if held_s is None and is_vip_answering:
            return GatewayVerdict.ELSEWHERE
        # A holder that loses contact with its peers cannot see whether one of them takes over, so it assumes a
        # takeover at the time of the last contact. The verdict is then UNKNOWN for as long as the provider may need
        # to move the address. During that time, the majority rule in `quorum.py` decides.
        was_holder_at_last_contact = held_s is not None and now_s - held_s < self.last_peer_contact_s
        if was_holder_at_last_contact:
            self.takeover_seen_s = self.last_peer_contact_s
        verdict = self.reachability(now_s, since_s)
        is_in_doubt = verdict is GatewayVerdict.REACHABLE and self._remembers_takeover(now_s)
        return GatewayVerdict.UNKNOWN if is_in_doubt else verdict


class Pings:
    """Non-blocking ICMP sockets, one for each address under test: the host's own and the floating address."""

    def __init__(self, gateway: Gateway) -> None:
        self.gateway = gateway
        self.interval_s = UPLINK_PING_INTERVAL_S if gateway.uplink else IDLE_PING_INTERVAL_S
        self.identifier, self.gateway_address = os.getpid() & 0xFFFF, ""
        self.looped_back_s = 0.0
        self.sockets: dict[str, socket.socket] = {}
        self.targets: dict[str, str] = {}

    def send(self, is_holder: bool, misses_adverts: bool) -> None:
        """Send the pings that `Gateway.pings_to_send` returns."""
        if (gateway_address := parse_default_gateway(ROUTES.read_text())) != self.gateway_address:
            self.gateway_address, self.sockets = gateway_address, {}
        pings = self.gateway.pings_to_send(gateway_address, is_holder, misses_adverts) if gateway_address else {}
        # Late replies to pings that are no longer sent must not count.
        self.sockets = {address: sock for address, sock in self.sockets.items() if address in pings}
        for address, (source, target) in pings.items():
            self.gateway.pings_sent[address] += 1
            with suppress(OSError):
                if address not in self.sockets:
                    self.sockets[address], self.targets[address] = self._open(source, target), target
                self.sockets[address].sendto(make_echo_request(self.identifier), (target, 0))

    def _open(self, source: str, target: str) -> socket.socket:
        sock = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
        sock.setblocking(False)
        sock.bind((source, 0))
        if target == self.gateway_address:
            # Filters out the replies to other programs' pings of other targets.
            sock.connect((target, 0))
        return sock

    def receive_replies(self, now_s: float) -> None:
        """Read and record the pending replies."""
        for address, sock in self.sockets.items():
            with suppress(OSError):
                while data := sock.recv(512):
                    self._handle_packet(address, data, now_s)

    def _handle_packet(self, address: str, packet: bytes, now_s: float) -> None:
        # The packet is padded, because anyone can send a truncated one.
        kind, _, _, identifier, _ = _ICMP_HEADER.unpack_from(
            packet + bytes(_ICMP_HEADER.size), ip_header_length(packet)
        )
        # Bytes 12 to 15 of the IP header are the source address.
        sender = socket.inet_ntoa(packet[12:16])
        if (kind, identifier) == (_ECHO_REQUEST, self.identifier) and address == self.gateway.vip:
            # A provider's NAT has routed the ping to the floating address back to this host. The reply will come from
            # this host itself, and must not count as a sign of another holder.
            self.looped_back_s = now_s
        elif (kind, identifier, sender) == (_ECHO_REPLY, self.identifier, self.targets[address]):
            is_from_this_host = sender != self.gateway_address and now_s - self.looped_back_s <= REPLY_TIMEOUT_S
            if not is_from_this_host:
                self.gateway.record_reply(address, now_s)


def ip_header_length(packet: bytes) -> int:
    """Return the length of a packet's IPv4 header. The low half of the first byte holds it, in 32-bit words."""
    return 4 * (packet[0] & 0x0F)


def make_echo_request(identifier: int) -> bytes:
    """Return an ICMP echo request."""
    # The checksum is the complement of the sum of the header's 16-bit words, with the carry added back (RFC 1071).
    total = (_ECHO_REQUEST << 8) + identifier
    checksum = ~(total + (total >> 16)) & 0xFFFF
    return _ICMP_HEADER.pack(_ECHO_REQUEST, 0, checksum, identifier, 0)


def parse_default_gateway(routes: str) -> str:
    """Return the default gateway from the text of /proc/net/route, or "" if there is none."""
    for line in routes.splitlines()[1:]:
        _, target, gateway, *_ = line.split()
        if target == "00000000" and gateway != "00000000":
            return socket.inet_ntoa(struct.pack("=I", int(gateway, 16)))
    return ""
