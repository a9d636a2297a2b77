"""What an operator does while a drill goes on: a switchover, a release, an apply; and how it is undone."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace

UnderWay = Callable[[], None]


@dataclass(frozen=True, slots=True)
class Maintenance:
    """Something that an operator does to a running cluster.

    ``do``: does it, and calls what it is given as soon as it changes something (again is no matter); what it returns,
    if anything, says what came of it; it raises what kept it from its end.
    ``undo``: makes the cluster what it was before, whether ``do`` came to its end, failed or was cut off; None: there
    is nothing to undo.
    """

    do: Callable[[UnderWay], Awaitable[object]]
    undo: Callable[[], Awaitable[object]] | None = None


@dataclass(frozen=True, slots=True)
class MaintenanceResult:
    """What became of it, in words.

    ``failed``: it did not come to its end; ``begun``: it had begun to change something. ``left``: what it left behind
    although it was undone, "" for nothing.
    """

    text: str = ""
    failed: bool = False
    begun: bool = True
    left: str = ""


class MaintenanceRun:
    """A maintenance while it goes on; without one there is nothing to do and nothing to undo.

    ``under_way`` is set when it changes something for the first time (``on_change`` is called then), and at its end.
    """

    def __init__(self, name: str, maintenance: Maintenance | None, on_change: Callable[[], None]) -> None:
        self.under_way = asyncio.Event()
        self.result = MaintenanceResult()
        self._name = name
        self._maintenance = maintenance
        self._on_change = on_change
        self._task: asyncio.Task[None] | None = None

    def start(self) -> "asyncio.Task[None]":
        """Begin; the task ends with it."""
        self._task = asyncio.create_task(self._do())
        return self._task

    async def _do(self) -> None:
        if self._maintenance is None:
            return
        begun_s = time.monotonic()
        try:
            words = await self._maintenance.do(self._changes)
        except Exception as error:
            # It may well fail under a fault: that is an outcome, told in the record.
            text = f"the {self._name} failed after {time.monotonic() - begun_s:.1f} s: {error}"
            self.result = MaintenanceResult(text, failed=True, begun=self.under_way.is_set())
        else:
            detail = f": {words}" if isinstance(words, str) else ""
            self.result = MaintenanceResult(f"the {self._name} took {time.monotonic() - begun_s:.1f} s{detail}")
        finally:
            self.under_way.set()

    def _changes(self) -> None:
        if not self.under_way.is_set():
            self._on_change()
        self.under_way.set()

    async def undo(self, timeout_s: float) -> None:
        """Undo what was begun, once; what cannot be undone is told in the result.

        ``timeout_s``: how long one that was cut off may take to end, so that it gives its locks back first.
        """
        maintenance, self._maintenance = self._maintenance, None
        if maintenance is None or maintenance.undo is None or self._task is None:
            return
        await asyncio.wait([self._task], timeout=timeout_s)
        try:
            await maintenance.undo()
        except Exception as error:
            self.result = replace(self.result, left=f"the {self._name} is not undone: {error}")
