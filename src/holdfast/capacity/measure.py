"""Raise the number of visitors until they wait too long; the same again without each host."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass

from holdfast.capacity.bottleneck import Bottleneck, bottleneck
from holdfast.capacity.ramp import Step, knee, next_rate
from holdfast.capacity.usage import Usage, merged, usage_between
from holdfast.capacity.visitors import Visitors
from holdfast.design.cluster_status import Status, what_is_wrong
from holdfast.design.design import Design
from holdfast.drills.clients.base import LoadError
from holdfast.drills.environment import Environment
from holdfast.drills.faults.injector import Injector
from holdfast.model.activity import Activity
from holdfast.model.fault import Injection
from holdfast.model.parts import Unit
from holdfast.runner import agent
from holdfast.wire.base import Wire

FIRST_PER_S = 20.0
# The services of a host that was taken out of use come back at the latest after so long, whatever becomes of us.
SWITCH_S = 900.0
RECOVERY_TIMEOUT_S = 180.0
POLL_S = 1.0
# For so long sessions are looked at in one go, and so long that may take on a busy host.
LOOK_S, SILENCE_S = 1.0, 20.0

Ask = Callable[[], Awaitable[Status]]


@dataclass(frozen=True, slots=True)
class Capacity:
    """How many requests a second are served in time; ``without``: the host that was out of use, "" for none.

    ``request_ms``: how long the processors of all hosts together work for one request.
    """

    without: str
    per_s: float
    steps: tuple[Step, ...]
    limit: Bottleneck
    request_ms: float


class CapacityTest:
    """A test while it goes on; an asynchronous context manager. ``status``: asks how the cluster is."""

    def __init__(self, environment: Environment, visitors: Visitors, status: Ask) -> None:
        self._environment, self._visitors, self._status = environment, visitors, status
        self._wires: dict[str, Wire] = {}

    async def __aenter__(self) -> "CapacityTest":
        """Wait until the cluster is healthy, and connect to every host. Raises LoadError, WireError."""
        await self._until_healthy()
        for host in self._environment.design.spec.hosts:
            self._wires[host.name] = await self._environment.connect(host.name)
        return self

    async def __aexit__(self, *_: object) -> None:
        """Give all connections back."""
        await asyncio.gather(*(wire.close() for wire in self._wires.values()), return_exceptions=True)

    async def find(self) -> Capacity:
        """Raise the rate until visitors wait too long, and narrow it down."""
        return await self._find("", FIRST_PER_S)

    async def find_without(self, host: str, first_per_s: float) -> Capacity:
        """Do the same while nothing runs on a host. Afterwards it runs again, and the cluster is healthy."""
        async with self._out_of_use(host):
            return await self._find(host, first_per_s)

    async def _find(self, without: str, first_per_s: float) -> Capacity:
        steps: list[Step] = []
        too_much: tuple[Step, tuple[Usage, ...]] | None = None
        request_ms = 0.0
        while (rate := next_rate(steps, first_per_s)) is not None:
            step, usages = await self._hold(rate, without)
            steps.append(step)
            self._environment.say(_in_words(step))
            if step.kept and rate == knee(steps):
                request_ms = sum(each.used for each in usages) / rate * 1000
            if not step.kept and (too_much is None or rate <= too_much[0].rate_per_s):
                too_much = step, usages
        if too_much is None:
            raise LoadError("no rate was too much: this cannot be")
        return Capacity(without, knee(steps), tuple(steps), bottleneck(*too_much), request_ms)

    async def _hold(self, rate_per_s: float, without: str) -> tuple[Step, tuple[Usage, ...]]:
        over, hosts = asyncio.Event(), [host for host in self._wires if host != without]
        watching = asyncio.gather(*(self._watch(host, over) for host in hosts))
        step, usages = await asyncio.gather(self._visitors.hold(rate_per_s, over), watching)
        return step, tuple(usages)

    async def _watch(self, host: str, over: asyncio.Event) -> Usage:
        """Return what a host is busy with from now until visitors come no more."""
        wire, looks = self._wires[host], list[tuple[Activity, ...]]()
        before = await agent.ask(wire, "usage", {})
        while not over.is_set():
            looks.append(await self._activities(host, wire))
        return usage_between(host, before, await agent.ask(wire, "usage", {}), merged(looks))

    async def _activities(self, host: str, wire: Wire) -> tuple[Activity, ...]:
        design = self._environment.design
        able = (
            (design.contexts[each], design.components[each.component].diagnostics.activity)
            for each in design.on(host)
        )
        probes = [look(context, LOOK_S) for context, look in able if look]
        outputs = await asyncio.gather(*(wire.run(each.argv, timeout_s=SILENCE_S) for each in probes))
        if not probes:
            await asyncio.sleep(LOOK_S)
        return tuple(one for probe, output in zip(probes, outputs, strict=True) for one in probe.read(output))

    @asynccontextmanager
    async def _out_of_use(self, host: str) -> AsyncIterator[None]:
        injector, stop = Injector(self._environment.connect), services_stopped(self._environment.design, host)
        self._environment.say(f"{host} goes out of use")
        try:
            # A test that was killed has left a switch of its own there, which does no harm.
            await injector.inject(stop, f"load-without-{host}-{time.time_ns()}", SWITCH_S)
            await self._visitors.settle()
            yield
        finally:
            await asyncio.shield(injector.heal_all())
            await injector.close()
            await self._until_healthy()

    async def _until_healthy(self) -> None:
        begun_s = time.monotonic()
        while not (status := await self._status()).good_after(time.monotonic() - begun_s):
            if time.monotonic() - begun_s > RECOVERY_TIMEOUT_S:
                raise LoadError(f"the cluster is not healthy, so nothing can be measured: {what_is_wrong(status)}")
            await asyncio.sleep(POLL_S)


def services_stopped(design: Design, host: str) -> Injection:
    """Return how everything that customers depend on is stopped on a host, in an orderly way, and started again."""
    units = [
        part.name
        for member in design.on(host)
        if design.components[member.component].vital and not design.components[member.component].system
        for part in design.parts[member]
        if isinstance(part, Unit) and part.running
    ]
    return Injection(host, (("systemctl", "stop", *units),), (("systemctl", "start", *units),), ())


def _in_words(step: Step) -> str:
    slow = f"95 of 100 within {step.slow_s * 1000:.0f} ms" if step.slow_s else "no answer"
    failed = f", {step.failed} failed" if step.failed else ""
    return f"{step.rate_per_s:7.0f} a second: {slow}{failed}{'' if step.kept else '  too much'}"
