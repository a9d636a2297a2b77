"""Trying the ways to hosts on which `echo` listens: by a server, or by the operator's own computer."""

import asyncio
import os
import re
import socket
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from holdfast.host import records
from holdfast.model.preflight import Echo, Reach, Route, Target
from holdfast.runner.onhost.echo import LARGEST_BYTES, VRRP_HEADER, open_socket, question
from holdfast.runner.onhost.protocol import Data

NO_ANSWER = "no answer"
# Only a way that is shut costs all of that. Slow hosts get more.
TRY_S, TRIES = 1.0, 6
# Each is an open file.
AT_ONCE = 300
# The MTUs of providers and tunnels, and the least that every network carries.
USUAL_MTUS = (8950, 1500, 1480, 1460, 1450, 1420, 1400, 1380, 1350, 1300, 1280, 1200, 1000, 576)
# Round trips are timed until there are so many, or so many are lost, or they have taken so long.
SAMPLES, LOSSES, SAMPLING_S = 30, 3, 0.5
_HEADER_BYTES = {"tcp": 40, "udp": 28, "vrrp": 20}
# From linux/in.h, and the place of a counter in struct tcp_info.
_IP_MTU, _IP_TRANSPARENT, _TCP_INFO, _TOTAL_RETRANS = 14, 19, 11, slice(100, 104)


def answer(request: Data) -> Data:
    """Return the `Reach` of ``targets``; also send datagrams in the name of ``vip``, if there is one."""
    targets = records.load(tuple[Target, ...], request["targets"])
    prober = Prober(request["token"].encode(), TRY_S * request["slowness"])
    if request["vip"]:
        prober.send_as(request["vip"], [each for each in targets if each.protocol == "udp"])
    return {"reach": records.dump(asyncio.run(prober.reach(targets)))}


@dataclass(frozen=True, slots=True)
class Prober:
    """Asks with the token of one preflight, and waits ``timeout_s`` for the answer to each of its ``tries``."""

    token: bytes
    timeout_s: float
    tries: int = TRIES

    async def reach(self, targets: Sequence[Target]) -> Reach:
        """Try every target, then measure the way to each host that has answered."""
        echoes = await self.echoes(targets)
        # TCP comes last, and so is taken where there is a choice: it carries the data.
        ordered = sorted(echoes, key=lambda each: each[0].protocol == "tcp")
        open_ = {each.host: each for each, echo in ordered if echo.host == each.host and each.protocol != "vrrp"}
        return Reach(echoes, tuple(await asyncio.gather(*map(self.route, open_.values()))))

    async def echoes(self, targets: Sequence[Target]) -> tuple[tuple[Target, Echo], ...]:
        """Try targets side by side."""
        found: list[Echo] = []
        for first in range(0, len(targets), AT_ONCE):
            found += await asyncio.gather(*map(self.insist, targets[first : first + AT_ONCE]))
        return tuple(zip(targets, found, strict=True))

    async def route(self, target: Target) -> Route:
        """Measure the way to a target that answers."""
        times: list[float] = []
        lost = 0
        while len(times) < SAMPLES and lost < LOSSES and len(times) * min(times, default=0) < SAMPLING_S:
            if (took_s := (await self.exchange(target))[1]) is None:
                lost += 1
            else:
                times.append(took_s)
        mtu = passes = _mtu(target.address)
        if (await self.exchange(target, mtu))[0].error:
            sizes = [mtu, *(size for size in USUAL_MTUS if size < mtu)]
            echoes = await asyncio.gather(*(self.insist(target, size) for size in sizes))
            passes = next((size for size, echo in zip(sizes, echoes, strict=True) if not echo.error), 0)
        return Route(target.host, mtu, passes, min(times, default=0.0), len(times) + lost, lost)

    async def insist(self, target: Target, size_bytes: int = 0) -> Echo:
        """Ask until an answer comes, or no try is left."""
        for _ in range(self.tries):
            if not (echo := (await self.exchange(target, size_bytes))[0]).error:
                break
        return echo

    async def exchange(self, target: Target, size_bytes: int = 0) -> tuple[Echo, float | None]:
        """Ask once, in a packet of a size (0: a small one); return the answer, and its time if nothing was lost."""
        loop = asyncio.get_running_loop()
        try:
            with open_socket(target.protocol) as line:
                room = size_bytes - _HEADER_BYTES[target.protocol]
                if sized := size_bytes and target.protocol == "tcp":
                    line.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, min(room, 2**15 - 1))
                await self._connect(line, target)
                # Exactly one full segment: several would travel as one, which virtual cards pass at any size.
                room = line.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) if sized else room
                async with asyncio.timeout(self.timeout_s):
                    begun = time.monotonic()
                    await loop.sock_sendall(line, self._question(room))
                    echo, took_s = await self._echo(line), time.monotonic() - begun
                return echo, None if _retransmitted(line) else took_s
        except TimeoutError:
            return Echo(error=NO_ANSWER), None
        except OSError as error:
            return Echo(error=os.strerror(error.errno or 0).lower()), None

    def send_as(self, address: str, targets: Sequence[Target]) -> None:
        """Send questions from an address that this host does not have. `echo` tells later whether they arrived."""
        with suppress(OSError), open_socket("udp") as line:
            line.setsockopt(socket.IPPROTO_IP, _IP_TRANSPARENT, 1)
            line.bind((address, 0))
            for target in (*targets,) * self.tries:
                line.sendto(self._question(0), (target.address, target.port))

    async def _connect(self, line: socket.socket, target: Target) -> None:
        if target.protocol != "tcp":
            # That sends nothing; and asyncio would look for a service that a raw socket cannot have.
            line.connect((target.address, target.port))
            return
        async with asyncio.timeout(self.timeout_s):
            await asyncio.get_running_loop().sock_connect(line, (target.address, target.port))

    def _question(self, size_bytes: int) -> bytes:
        return VRRP_HEADER + question(self.token).rjust(size_bytes - len(VRRP_HEADER))

    async def _echo(self, line: socket.socket) -> Echo:
        # A raw socket also gets the other side's own questions, and real adverts.
        while data := await asyncio.get_running_loop().sock_recv(line, LARGEST_BYTES):
            if found := re.search(rb"!" + self.token + rb" (\S+) (\S+)\n", data):
                return Echo(found[1].decode(), found[2].decode())
        return Echo(error="another program answers")


def _retransmitted(line: socket.socket) -> bool:
    # The operator's computer may have another kernel.
    if line.type != socket.SOCK_STREAM or sys.platform != "linux":
        return False
    return any(line.getsockopt(socket.IPPROTO_TCP, _TCP_INFO, _TOTAL_RETRANS.stop)[_TOTAL_RETRANS])


def _mtu(address: str) -> int:
    with open_socket("udp") as line:
        line.connect((address, 9))
        return min(line.getsockopt(socket.IPPROTO_IP, _IP_MTU), 2**15)
