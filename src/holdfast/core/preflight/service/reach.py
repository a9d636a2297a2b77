"""Test the network paths to new servers before they are set up (the *preflight*).

This module runs on a server or on the operator's computer. On each target host, the module `echo` listens on the
ports under test and replies to each query.
"""

import asyncio
import os
import re
import socket
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TypedDict

from holdfast.core.preflight.service.echo import MAX_MESSAGE_BYTES, VRRP_HEADER, open_socket, query_suffix
from holdfast.core.preflight.types import Connectivity, Echo, Route, Target
from holdfast.core.service.protocol import Data, Helper
from holdfast.host import records

NO_ANSWER = "no answer"
# Only a blocked path uses up all tries. The timeout is multiplied by the request's ``slowness`` for slow hosts.
TRY_TIMEOUT_S, TRIES = 1.0, 6
# The number is limited because every target under test needs a file descriptor.
MAX_PARALLEL_TARGETS = 300
# Common MTUs of providers and tunnels, down to the minimum that every network supports.
USUAL_MTUS = (8950, 1500, 1480, 1460, 1450, 1420, 1400, 1380, 1350, 1300, 1280, 1200, 1000, 576)
# Round trips are timed until one of these limits is reached: samples, lost packets or total time.
MAX_SAMPLES, MAX_LOSSES, MAX_SAMPLING_S = 30, 3, 0.5
# The size of a packet's headers, including the IP header.
_HEADER_BYTES = {"tcp": 40, "udp": 28, "vrrp": 20}
# The largest TCP segment size that Linux accepts.
_MAX_SEGMENT_BYTES = 2**15 - 1
# Constants from Linux's headers.
_IP_MTU, _IP_TRANSPARENT, _TCP_INFO = 14, 19, 11
# The position of the retransmission counter in struct tcp_info.
_TOTAL_RETRANS = slice(100, 104)


class ReachRequest(TypedDict):
    """The paths to test."""

    targets: Sequence[Data]
    token: str
    vip: str
    slowness: float


REACH = Helper[ReachRequest](__name__)


def answer(request: ReachRequest) -> Data:
    """Test the paths to ``targets``, and return the results.

    If ``vip`` is set, also send datagrams whose source is that floating address.
    """
    targets = records.load(tuple[Target, ...], request["targets"])
    prober = Prober(request["token"].encode(), TRY_TIMEOUT_S * request["slowness"])
    if request["vip"]:
        prober.send_from_address(request["vip"], [target for target in targets if target.protocol == "udp"])
    return {"reach": records.dump(asyncio.run(prober.test_paths(targets)))}


@dataclass(frozen=True, slots=True)
class Prober:
    """A client of `echo`. Every query carries ``token``, by which `echo` recognises the queries of this preflight.

    A query is sent up to ``tries`` times, and each try waits ``timeout_s`` for the reply.
    """

    token: bytes
    timeout_s: float
    tries: int = TRIES

    async def test_paths(self, targets: Sequence[Target]) -> Connectivity:
        """Try every target, then measure the route to each host that answered."""
        echoes = await self.collect_echoes(targets)
        targets_by_host = {}
        # Measure each route over TCP if possible, because the cluster's data travels that way. A TCP target therefore
        # replaces the UDP target of its host.
        for protocol in ("udp", "tcp"):
            for target, echo in echoes:
                if target.protocol == protocol and echo.host == target.host:
                    targets_by_host[target.host] = target
        return Connectivity(echoes, tuple(await asyncio.gather(*map(self.measure_route, targets_by_host.values()))))

    async def collect_echoes(self, targets: Sequence[Target]) -> tuple[tuple[Target, Echo], ...]:
        """Try targets concurrently, and return each with its reply."""
        echoes: list[Echo] = []
        for start in range(0, len(targets), MAX_PARALLEL_TARGETS):
            echoes += await asyncio.gather(
                *map(self.exchange_with_retries, targets[start : start + MAX_PARALLEL_TARGETS])
            )
        return tuple(zip(targets, echoes, strict=True))

    async def measure_route(self, target: Target) -> Route:
        """Measure round-trip time, loss and the largest packet that reaches a responding target."""
        round_trips_s: list[float] = []
        lost_count = 0
        while len(round_trips_s) < MAX_SAMPLES and lost_count < MAX_LOSSES:
            if len(round_trips_s) * min(round_trips_s, default=0) >= MAX_SAMPLING_S:
                break
            _, round_trip_s = await self.exchange(target)
            if round_trip_s is None:
                lost_count += 1
            else:
                round_trips_s.append(round_trip_s)
        mtu = max_packet_bytes = _route_mtu(target.address)
        full_size_echo, _ = await self.exchange(target, mtu)
        if full_size_echo.error:
            sizes = [mtu, *(size for size in USUAL_MTUS if size < mtu)]
            echoes = await asyncio.gather(*(self.exchange_with_retries(target, size) for size in sizes))
            max_packet_bytes = next((size for size, echo in zip(sizes, echoes, strict=True) if not echo.error), 0)
        sent_count = len(round_trips_s) + lost_count
        return Route(target.host, mtu, max_packet_bytes, min(round_trips_s, default=0.0), sent_count, lost_count)

    async def exchange_with_retries(self, target: Target, size_bytes: int = 0) -> Echo:
        """Repeat the exchange until it succeeds or the tries run out; return the last reply."""
        for _ in range(self.tries):
            echo, _ = await self.exchange(target, size_bytes)
            if not echo.error:
                break
        return echo

    async def exchange(self, target: Target, size_bytes: int = 0) -> tuple[Echo, float | None]:
        """Send one packet of ``size_bytes`` (0 for a small one), and return the reply and the round-trip time.

        The time is None if a packet was lost.
        """
        loop = asyncio.get_running_loop()
        try:
            with open_socket(target.protocol) as sock:
                payload_bytes = size_bytes - _HEADER_BYTES[target.protocol]
                is_sized_segment = size_bytes and target.protocol == "tcp"
                if is_sized_segment:
                    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, min(payload_bytes, _MAX_SEGMENT_BYTES))
                await self._connect(sock, target)
                # Send exactly one full segment. The kernel would merge several into one large packet, which virtual
                # interfaces pass regardless of the MTU.
                if is_sized_segment:
                    payload_bytes = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG)
                async with asyncio.timeout(self.timeout_s):
                    started_s = time.monotonic()
                    await loop.sock_sendall(sock, self._build_query(payload_bytes))
                    echo, round_trip_s = await self._receive_echo(sock), time.monotonic() - started_s
                return echo, None if _has_retransmitted(sock) else round_trip_s
        except TimeoutError:
            return Echo(error=NO_ANSWER), None
        except OSError as error:
            return Echo(error=os.strerror(error.errno or 0).lower()), None

    def send_from_address(self, address: str, targets: Sequence[Target]) -> None:
        """Send queries from an address that this host does not have. `echo` later reports whether they arrived."""
        with suppress(OSError), open_socket("udp") as sock:
            sock.setsockopt(socket.IPPROTO_IP, _IP_TRANSPARENT, 1)
            sock.bind((address, 0))
            for target in list(targets) * self.tries:
                sock.sendto(self._build_query(0), (target.address, target.port))

    async def _connect(self, sock: socket.socket, target: Target) -> None:
        if target.protocol != "tcp":
            # Connecting a datagram or raw socket sends nothing, so it cannot block. asyncio's sock_connect is not
            # used, because it would try to resolve the port, which fails for a raw socket.
            sock.connect((target.address, target.port))
            return
        async with asyncio.timeout(self.timeout_s):
            await asyncio.get_running_loop().sock_connect(sock, (target.address, target.port))

    def _build_query(self, size_bytes: int) -> bytes:
        return VRRP_HEADER + query_suffix(self.token).rjust(size_bytes - len(VRRP_HEADER))

    async def _receive_echo(self, sock: socket.socket) -> Echo:
        # A raw socket also receives the peer's own queries, and real VRRP advertisements.
        while data := await asyncio.get_running_loop().sock_recv(sock, MAX_MESSAGE_BYTES):
            if match := re.search(rb"!" + self.token + rb" (\S+) (\S+)\n", data):
                return Echo(match[1].decode(), match[2].decode())
        return Echo(error="another program answers")


def _has_retransmitted(sock: socket.socket) -> bool:
    # The operator's computer may not run Linux.
    if sock.type != socket.SOCK_STREAM or sys.platform != "linux":
        return False
    tcp_info = sock.getsockopt(socket.IPPROTO_TCP, _TCP_INFO, _TOTAL_RETRANS.stop)
    return int.from_bytes(tcp_info[_TOTAL_RETRANS], sys.byteorder) > 0


def _route_mtu(address: str) -> int:
    with open_socket("udp") as sock:
        # Connecting only selects the route, so any port will do.
        sock.connect((address, 9))
        return min(sock.getsockopt(socket.IPPROTO_IP, _IP_MTU), 2**15)
