"""Raise the request rate until visitors wait too long, and repeat the test with each host out of service."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass

from holdfast.common.stored_keys import stored_keys
from holdfast.core import agent
from holdfast.core.contract.hooks.activity import Activity
from holdfast.core.contract.hooks.faults import Injection
from holdfast.core.contract.parts import Unit
from holdfast.core.design.design import Design
from holdfast.core.status.status import Status, summarize_problems
from holdfast.ssh.connection import Wire
from holdfast.testing.drills.clients.base import LoadError
from holdfast.testing.drills.environment import Environment
from holdfast.testing.drills.faults.injector import Injector
from holdfast.testing.load.bottleneck import Bottleneck, find_bottleneck
from holdfast.testing.load.ramp import RateStep, highest_served_rate, next_rate
from holdfast.testing.load.service.usage import USAGE, UsageRequest
from holdfast.testing.load.usage import HostUsage, average_activities, usage_between
from holdfast.testing.load.visitors import Visitors

INITIAL_RATE_PER_S = 20.0
# When the test stops a host's services, a timer on that host starts them again after this time, so that the host
# recovers even if this process is killed.
AUTO_UNDO_S = 900.0
RECOVERY_TIMEOUT_S = 180.0
POLL_S = 1.0
# The database sessions are sampled for SAMPLE_S at a time. On a busy host, the command that takes a sample may need
# much longer, so it is given SAMPLE_TIMEOUT_S.
SAMPLE_S, SAMPLE_TIMEOUT_S = 1.0, 20.0

StatusReader = Callable[[], Awaitable[Status]]


@stored_keys(stopped_host="without", rate_per_s="per_s", bottleneck="limit")
@dataclass(frozen=True, slots=True)
class Capacity:
    """The result of one capacity test.

    - ``stopped_host``: the host that was out of service, or "" if all hosts served.
    - ``rate_per_s``: the highest number of requests per second that was served in time.
    - ``steps``: the result of each rate that was tried, in order.
    - ``bottleneck``: the resource that prevented a higher rate.
    - ``request_ms``: the processor time of one request, summed over all hosts.
    """

    stopped_host: str
    rate_per_s: float
    steps: tuple[RateStep, ...]
    bottleneck: Bottleneck
    request_ms: float


class CapacityTest:
    """A running capacity test, used as an asynchronous context manager.

    ``status`` is a function that fetches the cluster's status.
    """

    def __init__(self, environment: Environment, visitors: Visitors, status: StatusReader) -> None:
        self._environment, self._visitors, self._read_status = environment, visitors, status
        self._wires: dict[str, Wire] = {}

    async def __aenter__(self) -> "CapacityTest":
        """Wait until the cluster is healthy, and connect to every host. Raises LoadError, WireError."""
        await self._wait_until_healthy()
        for host in self._environment.design.spec.hosts:
            self._wires[host.name] = await self._environment.connect(host.name)
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close all connections."""
        await asyncio.gather(*(wire.close() for wire in self._wires.values()), return_exceptions=True)

    async def find_capacity_without(self, host: str, first_rate_per_s: float) -> Capacity:
        """Find the capacity with the services of ``host`` stopped. Then start them and wait for recovery."""
        async with self._out_of_service(host):
            return await self.find_capacity(host, first_rate_per_s)

    async def find_capacity(self, stopped_host: str = "", first_rate_per_s: float = INITIAL_RATE_PER_S) -> Capacity:
        """Raise the rate from ``first_rate_per_s`` until visitors wait too long, then bisect to find the capacity."""
        steps: list[RateStep] = []
        # The step with the lowest rate that overloaded the cluster, and the hosts' usage during that step.
        lowest_overload: tuple[RateStep, tuple[HostUsage, ...]] | None = None
        request_ms = 0.0
        while (rate := next_rate(steps, first_rate_per_s)) is not None:
            step, usages = await self._run_step(rate, stopped_host)
            steps.append(step)
            self._environment.say(_format_step(step))
            if step.was_served and rate == highest_served_rate(steps):
                request_ms = sum(usage.used_processors for usage in usages) / rate * 1000
            if not step.was_served and (lowest_overload is None or rate <= lowest_overload[0].rate_per_s):
                lowest_overload = step, usages
        if lowest_overload is None:
            raise LoadError("internal error: the search ended without overloading the cluster")
        return Capacity(
            stopped_host, highest_served_rate(steps), tuple(steps), find_bottleneck(*lowest_overload), request_ms
        )

    async def _run_step(self, rate_per_s: float, stopped_host: str) -> tuple[RateStep, tuple[HostUsage, ...]]:
        finished_event, hosts = asyncio.Event(), [host for host in self._wires if host != stopped_host]
        measurements = asyncio.gather(*(self._measure_usage(host, finished_event) for host in hosts))
        step, usages = await asyncio.gather(self._visitors.run_step(rate_per_s, finished_event), measurements)
        return step, tuple(usages)

    async def _measure_usage(self, host: str, finished_event: asyncio.Event) -> HostUsage:
        """Measure a host's usage until ``finished_event`` is set."""
        wire = self._wires[host]
        samples: list[tuple[Activity, ...]] = []
        before = await agent.ask(wire, USAGE, UsageRequest())
        while not finished_event.is_set():
            samples.append(await self._sample_activities(host, wire))
        return usage_between(host, before, await agent.ask(wire, USAGE, UsageRequest()), average_activities(samples))

    async def _sample_activities(self, host: str, wire: Wire) -> tuple[Activity, ...]:
        """Watch the database sessions on ``host`` for `SAMPLE_S`, and return the statements that they run."""
        design = self._environment.design
        probes = []
        for member in design.members_on(host):
            if make_probe := design.components[member.component].diagnostics.activity:
                probes.append(make_probe(design.contexts[member], SAMPLE_S))
        outputs = await asyncio.gather(*(wire.run(probe.argv, timeout_s=SAMPLE_TIMEOUT_S) for probe in probes))
        if not probes:
            await asyncio.sleep(SAMPLE_S)
        return tuple(
            activity for probe, output in zip(probes, outputs, strict=True) for activity in probe.read(output)
        )

    @asynccontextmanager
    async def _out_of_service(self, host: str) -> AsyncIterator[None]:
        injector = Injector(self._environment.connect)
        injection = stop_services_injection(self._environment.design, host)
        self._environment.say(f"taking {host} out of service")
        try:
            # The injection gets a unique name, so that its undo timer cannot collide with one that a killed test has
            # left on the host. Such a leftover timer is harmless.
            await injector.inject(injection, f"load-without-{host}-{time.time_ns()}", AUTO_UNDO_S)
            await self._visitors.wait_until_served()
            yield
        finally:
            await asyncio.shield(injector.heal_all())
            await injector.close()
            await self._wait_until_healthy()

    async def _wait_until_healthy(self) -> None:
        started_s = time.monotonic()
        while not (status := await self._read_status()).is_good_enough_after(time.monotonic() - started_s):
            if time.monotonic() - started_s > RECOVERY_TIMEOUT_S:
                raise LoadError(
                    f"the cluster is not healthy, so nothing can be measured: {summarize_problems(status)}"
                )
            await asyncio.sleep(POLL_S)


def stop_services_injection(design: Design, host: str) -> Injection:
    """Return a fault injection that cleanly stops the vital services on ``host``.

    A service is vital if visitors depend on it. Services of the operating system keep running. Undoing the injection
    starts the stopped services again.
    """
    units = [
        part.name
        for member in design.members_on(host)
        if design.components[member.component].vital and not design.components[member.component].system
        for part in design.parts[member]
        if isinstance(part, Unit) and part.running
    ]
    return Injection(
        host, inject=(("systemctl", "stop", *units),), heal=(("systemctl", "start", *units),), evidence=()
    )


def _format_step(step: RateStep) -> str:
    latency = f"95% answered within {step.p95_s * 1000:.0f} ms" if step.p95_s else "no answer"
    failures = f", {step.failed_count} failed" if step.failed_count else ""
    failures += f", {step.turned_away_count} turned away" if step.turned_away_count else ""
    return (
        f"{step.rate_per_s:7.0f} requests a second: {latency}{failures}{'' if step.was_served else '  (overloaded)'}"
    )
