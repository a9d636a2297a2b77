"""Injecting faults and undoing them, on hosts and on the computer that runs a lab's machines; and their evidence."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager

from holdfast.model.fault import HYPERVISOR, Evidence, Injection
from holdfast.model.probes import Output
from holdfast.runner import agent
from holdfast.runner.agent import AskError
from holdfast.runner.fleet import Connect
from holdfast.wire.base import Wire, WireError

RETRY_S = 0.5


class InjectionError(Exception):
    """A fault could not be injected or undone; the message says where and why."""


class Injector:
    """Injects faults and undoes them. ``connect`` opens a wire to a place (a host, or HYPERVISOR).

    Wires are kept, and opened again when they broke: a cut network breaks them. ``timeout_s``: how long undoing waits
    for a place to answer.
    """

    def __init__(
        self, connect: Connect, timeout_s: float = 120.0, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._connect = connect
        self._timeout_s = timeout_s
        self._clock = clock
        self._wires: dict[str, Wire] = {}
        self._opening: dict[str, asyncio.Lock] = {}
        self._in_force: dict[tuple[str, str], Injection] = {}

    @property
    def in_force(self) -> tuple[tuple[str, str], ...]:
        """Place and id of everything that may be in force."""
        return tuple(self._in_force)

    async def open(self, places: Iterable[str]) -> None:
        """Open the wires to places side by side, so that injecting does not wait for that. Raises WireError."""
        await asyncio.gather(*(self._open(place) for place in places))

    async def inject(self, injection: Injection, id: str, undo_after_s: float) -> float:
        """Arm the undoing, then inject; return how long the commands took on their place (s).

        ``id`` names the injection on its place; ``undo_after_s``: when its dead man's switch undoes it. Raises
        InjectionError; then it may be in force, so heal it.
        """
        if not injection.once:
            self._in_force[injection.place, id] = injection
        request = {"do": "inject", "id": id, "undo_after_s": undo_after_s, "switch": agent.source("switch")}
        commands = {"inject": _plain(injection.inject), "heal": _plain(injection.heal)}
        try:
            answer = await self._ask(injection.place, request | commands)
        except AskError as error:
            raise InjectionError(f"{_named(injection.place)}: {id} could not be injected: {error}") from error
        except WireError as error:
            raise InjectionError(f"{id}: nobody knows whether it was injected: {error}") from error
        return float(answer["took_s"])

    async def evidence(self, injection: Injection) -> tuple[str, ...]:
        """Return the sentences that show that an injection works now; none when any of them cannot be had."""
        found = await asyncio.gather(*(self._shown(injection.place, each) for each in injection.evidence))
        return tuple(found) if all(found) else ()

    async def wait_for_evidence(
        self, injections: Iterable[Injection], until_s: float, stop: asyncio.Event
    ) -> tuple[str, ...]:
        """Ask until there is evidence of every injection, time is up or ``stop`` is set; none when one has none."""
        while True:
            found = await asyncio.gather(*(self.evidence(each) for each in injections))
            if all(found):
                return tuple(sentence for each in found for sentence in each)
            if self._clock() >= until_s or stop.is_set():
                return ()
            await asyncio.sleep(RETRY_S)

    async def heal(self, injection: Injection, id: str) -> bool:
        """Undo an injection, however often the place must be asked; return whether its switch had done that before.

        Raises InjectionError when the limit has passed.
        """
        if injection.once:
            return False
        request = {"do": "heal", "id": id, "heal": _plain(injection.heal)}
        begun_s = self._clock()
        while True:
            try:
                answer = await self._ask(injection.place, request)
                break
            except (WireError, AskError) as error:
                if (waited_s := self._clock() - begun_s) > self._timeout_s:
                    message = f"{_named(injection.place)}: {id} not undone after {waited_s:.0f} s: {error}"
                    raise InjectionError(message) from error
            await asyncio.sleep(RETRY_S)
        self._in_force.pop((injection.place, id), None)
        return bool(answer["by_switch"])

    async def heal_all(self) -> None:
        """Undo everything that may be in force; under the machines first, for hosts may be unreachable until then.

        Raises InjectionError with all that could not be undone, after everything was tried.
        """
        wrong: list[BaseException] = []
        for below in (True, False):
            due = [(each, id) for (place, id), each in self._in_force.items() if (place == HYPERVISOR) is below]
            done = await asyncio.gather(*(self.heal(each, id) for each, id in due), return_exceptions=True)
            wrong += [each for each in done if isinstance(each, BaseException)]
        if wrong:
            raise InjectionError("; ".join(map(str, wrong)))

    async def close(self) -> None:
        """Give all wires back; nothing is undone by that."""
        wires, self._wires = self._wires, {}
        await asyncio.gather(*(wire.close() for wire in wires.values()), return_exceptions=True)

    async def _open(self, place: str) -> None:
        async with self._wire(place):
            pass

    async def _shown(self, place: str, evidence: Evidence) -> str:
        try:
            async with self._wire(place) as wire:
                output = await wire.run(evidence.argv, timeout_s=evidence.timeout_s)
        except WireError:
            return ""
        return _read(evidence, output)

    async def _ask(self, place: str, request: agent.Data) -> agent.Data:
        async with self._wire(place) as wire:
            return await agent.ask(wire, "fault", request)

    @asynccontextmanager
    async def _wire(self, place: str) -> AsyncIterator[Wire]:
        """The open wire to a place; one that breaks is given up, so that the next use opens another."""
        async with self._opening.setdefault(place, asyncio.Lock()):
            if place not in self._wires:
                self._wires[place] = await self._connect(place)
            wire = self._wires[place]
        try:
            yield wire
        except WireError:
            if self._wires.get(place) is wire:
                del self._wires[place]
                # A broken connection cannot say goodbye: waiting for that must not keep us from making a new one.
                await asyncio.wait([asyncio.create_task(wire.close())], timeout=RETRY_S)
            raise


def _plain(commands: tuple[tuple[str, ...], ...]) -> list[list[str]]:
    return [list(argv) for argv in commands]


def _named(place: str) -> str:
    return place or "this computer"


def _read(evidence: Evidence, output: Output) -> str:
    """Return what an answer shows; one that is late or cannot be read shows nothing."""
    try:
        return "" if output.timed_out else evidence.read(output)
    except (ValueError, KeyError, IndexError, TypeError, AttributeError):
        return ""
