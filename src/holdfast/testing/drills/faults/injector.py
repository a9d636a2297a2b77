"""Inject faults, collect evidence that they took effect, and undo ("heal") them.

A fault is injected on a host, or on the hypervisor: the computer that runs the machines of a test cluster.
"""

import asyncio
import time
from collections.abc import Callable, Iterable

from holdfast.core import agent
from holdfast.core.agent import HelperError
from holdfast.core.contract.hooks.faults import HYPERVISOR, Evidence, Injection
from holdfast.core.contract.programs import module_source
from holdfast.core.errors import RunError
from holdfast.core.fleet import Connect
from holdfast.ssh.connection import WireError
from holdfast.testing.drills.connections import HostConnections
from holdfast.testing.drills.service import switch
from holdfast.testing.drills.service.fault import FAULT, FaultRequest

RETRY_S = 0.5


class InjectionError(RunError):
    """A fault could not be injected or undone."""


class Injector:
    """Injects faults and undoes them.

    ``connect`` opens a connection to a machine, which is a host or HYPERVISOR. Connections are reused, and reopened
    after a network fault breaks them. ``timeout_s`` limits how long `heal` retries.
    """

    def __init__(
        self, connect: Connect, timeout_s: float = 120.0, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._connections = HostConnections(connect)
        self._timeout_s = timeout_s
        self._clock = clock
        self._active: dict[tuple[str, str], Injection] = {}

    @property
    def active_injections(self) -> tuple[tuple[str, str], ...]:
        """The machine and id of every injection that may be active."""
        return tuple(self._active)

    async def open(self, machines: Iterable[str]) -> None:
        """Connect to the machines concurrently, so that injections start without delay. Raises WireError."""
        await asyncio.gather(*map(self._connections.open, machines))

    async def inject(self, injection: Injection, injection_id: str, undo_after_s: float) -> float:
        """Start the undo timer, then inject a fault; return how many seconds the injection took on the machine.

        ``injection_id`` identifies the injection on that machine. The timer undoes the fault after ``undo_after_s``,
        even if the drill was killed. Raises InjectionError; the fault may be active even then, so the caller must
        heal it.
        """
        if not injection.is_one_off:
            self._active[injection.host, injection_id] = injection
        request: FaultRequest = {
            "do": "inject",
            "id": injection_id,
            "undo_after_s": undo_after_s,
            # The source code of the program that the undo timer runs. "switch" is short for dead man's switch.
            "switch": module_source(switch.__name__),
            "inject": injection.inject,
            "heal": injection.heal,
        }
        try:
            answer = await self._ask(injection.host, request)
        except HelperError as error:
            raise InjectionError(
                f"{_format_machine(injection.host)}: {injection_id} could not be injected: {error}"
            ) from error
        except WireError as error:
            raise InjectionError(f"{injection_id}: cannot tell whether it was injected: {error}") from error
        return float(answer["took_s"])

    async def evidence(self, injection: Injection) -> tuple[str, ...]:
        """Return the sentences that prove an injection is in effect; empty if any piece of evidence is missing."""
        sentences = await asyncio.gather(
            *(self._check_evidence(injection.host, check) for check in injection.evidence)
        )
        return tuple(sentences) if all(sentences) else ()

    async def wait_for_evidence(
        self, injections: Iterable[Injection], until_s: float, stop: asyncio.Event
    ) -> tuple[str, ...]:
        """Wait for the evidence of all injections and return it; empty if ``until_s`` or ``stop`` comes first."""
        while True:
            results = await asyncio.gather(*(self.evidence(injection) for injection in injections))
            if all(results):
                return tuple(sentence for sentences in results for sentence in sentences)
            if self._clock() >= until_s or stop.is_set():
                return ()
            await asyncio.sleep(RETRY_S)

    async def heal(self, injection: Injection, injection_id: str) -> bool:
        """Undo an injection, with retries; return whether its undo timer had already undone it.

        Raises InjectionError after the injector's timeout.
        """
        if injection.is_one_off:
            return False
        request: FaultRequest = {"do": "heal", "id": injection_id, "heal": injection.heal}
        begun_s = self._clock()
        while True:
            try:
                answer = await self._ask(injection.host, request)
                break
            except (WireError, HelperError) as error:
                if (waited_s := self._clock() - begun_s) > self._timeout_s:
                    message = f"{injection_id} not undone after {waited_s:.0f} s: {error}"
                    raise InjectionError(f"{_format_machine(injection.host)}: {message}") from error
            await asyncio.sleep(RETRY_S)
        self._active.pop((injection.host, injection_id), None)
        return bool(answer["by_switch"])  # The "switch" is the undo timer.

    async def heal_all(self) -> None:
        """Undo all active injections.

        Injections on the hypervisor are undone first, because they may make hosts unreachable. If any injection
        cannot be undone, the others are still tried, and then InjectionError lists the failures.
        """
        errors: list[BaseException] = []
        for on_hypervisor in (True, False):
            healings = [
                self.heal(injection, injection_id)
                for (machine, injection_id), injection in self._active.items()
                if (machine == HYPERVISOR) == on_hypervisor
            ]
            results = await asyncio.gather(*healings, return_exceptions=True)
            errors += [result for result in results if isinstance(result, BaseException)]
        if errors:
            raise InjectionError("; ".join(map(str, errors)))

    async def close(self) -> None:
        """Close all connections. This does not undo any fault."""
        await self._connections.close()

    async def _check_evidence(self, machine: str, evidence: Evidence) -> str:
        """Return the sentence for one piece of evidence; "" if its command fails or its output is unreadable."""
        try:
            async with self._connections.use(machine) as wire:
                output = await wire.run(evidence.argv, timeout_s=evidence.timeout_s)
            return "" if output.timed_out else evidence.read(output)
        except (WireError, ValueError, LookupError, TypeError, AttributeError):
            return ""

    async def _ask(self, machine: str, request: FaultRequest) -> agent.Data:
        async with self._connections.use(machine) as wire:
            return await agent.ask(wire, FAULT, request)


def _format_machine(machine: str) -> str:
    """Return a machine's name for messages. The constant HYPERVISOR is "", which is shown as "this computer"."""
    return machine or "this computer"
