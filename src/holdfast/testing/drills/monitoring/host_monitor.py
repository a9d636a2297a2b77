"""Monitor one machine through an event stream that is reopened when it breaks.

The events come from the *helper*, `testing/drills/service/watch.py`, which runs on the machine while the stream is
open.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import dataclass, field

from holdfast.core import agent
from holdfast.core.agent import Data, HelperError
from holdfast.core.fleet import Connect
from holdfast.ssh.connection import Wire, WireError
from holdfast.testing.drills.connections import CLOSE_TIMEOUT_S, close_wire
from holdfast.testing.drills.monitoring.clocks import ClockReading, MachineClock, build_clock, make_clock_reading
from holdfast.testing.drills.service.watch import WATCH, WatchRequest

# The machine's clocks are read CLOCK_BURST_REQUESTS times at the start and at the end of a stream. In between they
# are read every CLOCK_INTERVAL_S, which also keeps the helper running: it exits if it receives no requests.
CLOCK_BURST_REQUESTS = 8
CLOCK_INTERVAL_S = 5.0
CLOCK_TIMEOUT_S = 0.5
# Events arrive several times a second, so a machine that is silent this long is down or frozen. The stream stays open
# in case the machine is only frozen. Meanwhile a new connection is tried, in case the machine has rebooted.
MAX_SILENCE_S = 3.0
# A machine counts as ready once all its watches (the commands that poll for roles) have answered. It also counts as
# ready after this many polls, because a watch never answers if its service is down.
READY_AFTER_POLLS = 12
RETRY_S = 0.5


@dataclass(slots=True)
class StreamLog:
    """The data received from one event stream of a machine.

    - ``mac``: the machine's MAC address.
    - ``watch_events``: the answers of the commands that poll for roles, with times on the machine's clock.
    - ``ended_s``: when the stream ended, on the drill's clock; 0 while the stream is open.
    """

    mac: str = ""
    clock_readings: list[ClockReading] = field(default_factory=list)
    watch_events: list[Data] = field(default_factory=list)
    ended_s: float = 0.0

    @property
    def clock(self) -> MachineClock | None:
        """The machine's clocks, or None before the first reading."""
        return build_clock(self.clock_readings)


class HostMonitor:
    """Monitors one machine, which is a host or the hypervisor.

    ``request`` tells the helper what to watch, and ``clock`` is the drill's clock. ``on_event`` is called with the
    machine's name and each event.

    The attribute ``ready`` is set once the first answers have arrived. The attribute ``error`` is the reason why the
    machine is unreachable, or "" if it is reachable.
    """

    def __init__(
        self,
        machine: str,
        connect: Connect,
        request: WatchRequest,
        clock: Callable[[], float],
        on_event: Callable[[str, Data], None],
    ) -> None:
        self.machine = machine
        self.wire: Wire | None = None
        self.logs: list[StreamLog] = []
        self.error = ""
        self.ready = asyncio.Event()
        self._connect = connect
        self._watch_request = request
        self._drill_clock = clock
        self._on_event = on_event
        self._stopping = asyncio.Event()
        self._last_event_s = clock()
        self._input_lines: asyncio.Queue[bytes | None] = asyncio.Queue()
        self._stream_ready = asyncio.Event()
        self._clock_request_times: dict[str, float] = {}
        self._clock_answered = asyncio.Event()

    @property
    def silent_s(self) -> float:
        """The time since the machine's last event."""
        return self._drill_clock() - self._last_event_s

    def probe(self, number: int) -> None:
        """Request a run of the health probes. Their outputs arrive in an event that carries the same ``number``."""
        if self._stream_ready.is_set():
            self._input_lines.put_nowait(f"probe {number}\n".encode())

    async def run(self) -> None:
        """Monitor until `end` is called. A broken stream is reopened as soon as the machine answers again."""
        wire: Wire | None = None
        while not self._stopping.is_set():
            wire = wire or await self._try_connect()
            if wire is None:
                await self._sleep_unless_stopping(RETRY_S)
                continue
            self.wire = wire
            wire = await self._supervise_stream(wire)

    async def end(self, timeout_s: float = 5.0) -> None:
        """Read the clocks a last time, and wait up to ``timeout_s`` for the stream to end."""
        self._stopping.set()
        begun_s = self._drill_clock()
        while self.logs and not self.logs[-1].ended_s and self._drill_clock() - begun_s < timeout_s:
            if self.silent_s > MAX_SILENCE_S:
                return
            await asyncio.sleep(0.02)

    async def close(self) -> None:
        """Stop monitoring and close the connection."""
        self._stopping.set()
        if self.wire is not None:
            await close_wire(self.wire)

    async def _try_connect(self) -> Wire | None:
        try:
            return await self._connect(self.machine)
        except WireError as error:
            self.error = str(error)
            return None

    async def _supervise_stream(self, wire: Wire) -> Wire | None:
        """Read a stream until it ends. If the connection turns out to be dead, return its replacement."""
        stream = asyncio.create_task(self._read_stream(wire))
        try:
            while True:
                await asyncio.wait({stream}, timeout=MAX_SILENCE_S)
                if stream.done():
                    return None
                if new_wire := await self._reconnect_if_silent(stream):
                    return new_wire
        finally:
            await _drop_stream(wire, stream)

    async def _reconnect_if_silent(self, stream: "asyncio.Task[None]") -> Wire | None:
        """Return a new connection if the machine accepts one while the old stream stays silent."""
        if self.silent_s < MAX_SILENCE_S or self._stopping.is_set():
            return None
        connect_task = asyncio.create_task(self._try_connect())
        while not connect_task.done():
            await asyncio.wait({connect_task, stream}, timeout=0.2, return_when=asyncio.FIRST_COMPLETED)
            if self.silent_s < MAX_SILENCE_S or self._stopping.is_set():
                connect_task.cancel()
                break
        with suppress(asyncio.CancelledError):
            new_wire = await connect_task
            if new_wire is not None and self.silent_s < MAX_SILENCE_S:
                await close_wire(new_wire)
                return None
            return new_wire
        return None

    async def _read_stream(self, wire: Wire) -> None:
        log = StreamLog()
        self._clock_request_times, self._input_lines = {}, asyncio.Queue()
        self._stream_ready.clear()
        clock_task = asyncio.create_task(self._poll_clock())
        try:
            async for event in agent.events(wire, WATCH, self._watch_request, _iter_lines(self._input_lines)):
                self._handle_event(log, event)
        except (WireError, HelperError) as error:
            self.error = str(error)
        finally:
            clock_task.cancel()
            self._stream_ready.clear()
            log.ended_s = log.ended_s or self._drill_clock()

    def _handle_event(self, log: StreamLog, event: Data) -> None:
        now_s = self._last_event_s = self._drill_clock()
        kind = event["event"]
        if kind == "hello":
            log.mac = event["mac"]
            self.logs.append(log)
            self.error = ""
            self._stream_ready.set()
        elif kind == "clock" and event["n"] in self._clock_request_times:
            # "n" is the number of the request that this event answers.
            sent_s = self._clock_request_times.pop(event["n"])
            log.clock_readings.append(make_clock_reading(sent_s, now_s, event["mono_s"], event["wall_s"]))
            self._clock_answered.set()
        elif kind == "seen":
            # The event has the results of one poll of the roles.
            log.watch_events.append(event)
            have_all_answered = len(event["answers"]) == len(self._watch_request["watches"])
            if have_all_answered or len(log.watch_events) > READY_AFTER_POLLS:
                self.ready.set()
        elif kind == "answer":
            # This is the helper's last event, so the stream counts as ended. The helper's process may still be
            # waiting for a probe, but that probe's result is no longer needed.
            log.ended_s = now_s
        self._on_event(self.machine, event)

    async def _poll_clock(self) -> None:
        """Request clock readings periodically, and close the stream's input after the last one."""
        # Wait for the helper's "hello" event. Lines that are sent earlier would be lost in its input buffer.
        await self._stream_ready.wait()
        number = 0
        while True:
            is_stopping = self._stopping.is_set()
            request_count = CLOCK_BURST_REQUESTS if is_stopping or number == 0 else 1
            for _ in range(request_count):
                number += 1
                self._clock_answered.clear()
                self._clock_request_times[str(number)] = self._drill_clock()
                self._input_lines.put_nowait(f"clock {number}\n".encode())
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._clock_answered.wait(), CLOCK_TIMEOUT_S)
            if is_stopping:
                self._input_lines.put_nowait(None)
                return
            await self._sleep_unless_stopping(CLOCK_INTERVAL_S)

    async def _sleep_unless_stopping(self, seconds: float) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._stopping.wait(), seconds)


async def _iter_lines(lines: "asyncio.Queue[bytes | None]") -> AsyncIterator[bytes]:
    while (line := await lines.get()) is not None:
        yield line


async def _drop_stream(wire: Wire, stream: "asyncio.Task[None]") -> None:
    """Close a stream's connection, then cancel the stream. Cancelling first could hang if the machine is down."""
    if not stream.done():
        await close_wire(wire)
        stream.cancel()
        await asyncio.wait({stream}, timeout=CLOSE_TIMEOUT_S)
