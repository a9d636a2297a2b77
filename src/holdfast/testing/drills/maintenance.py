"""Maintenance that an operator performs during a drill (a switchover, a release, an apply), and how to undo it."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace

ChangeCallback = Callable[[], None]


@dataclass(frozen=True, slots=True)
class Maintenance:
    """An operation that an operator performs on a running cluster.

    - ``perform``: performs the operation, and raises if it cannot finish. It may return a string that describes the
      outcome. It receives a callback, which it must call as soon as it changes anything; repeated calls are harmless.
    - ``undo``: restores the cluster's previous state, whether ``perform`` finished, failed or was cancelled. It is
      None if there is nothing to undo.
    """

    perform: Callable[[ChangeCallback], Awaitable[object]]
    undo: Callable[[], Awaitable[object]] | None = None


@dataclass(frozen=True, slots=True)
class MaintenanceResult:
    """The outcome of a maintenance operation.

    - ``text``: a sentence that describes the outcome.
    - ``has_failed``: whether the operation did not finish.
    - ``has_begun``: whether it had started to make changes.
    - ``undo_error``: why undoing the operation failed, or "" if there was no error.
    """

    text: str = ""
    has_failed: bool = False
    has_begun: bool = True
    undo_error: str = ""


class MaintenanceRun:
    """A maintenance operation in progress. Does nothing if ``maintenance`` is None.

    When the operation makes its first change, ``on_change`` is called and the event ``under_way`` is set. If the
    operation ends without making a change, the event is set then.
    """

    def __init__(self, name: str, maintenance: Maintenance | None, on_change: ChangeCallback) -> None:
        self.under_way = asyncio.Event()
        self.result = MaintenanceResult()
        self._name = name
        self._maintenance = maintenance
        self._on_change = on_change
        self._task: asyncio.Task[None] | None = None

    def start(self) -> "asyncio.Task[None]":
        """Start the operation and return the task that runs it."""
        self._task = asyncio.create_task(self._perform())
        return self._task

    async def _perform(self) -> None:
        if self._maintenance is None:
            return
        started_s = time.monotonic()
        try:
            outcome = await self._maintenance.perform(self._report_change)
        except Exception as error:
            # Failure is expected under a fault, so it is recorded as an outcome.
            text = f"the {self._name} failed after {time.monotonic() - started_s:.1f} s: {error}"
            self.result = MaintenanceResult(text, has_failed=True, has_begun=self.under_way.is_set())
        else:
            detail = f": {outcome}" if isinstance(outcome, str) else ""
            self.result = MaintenanceResult(f"the {self._name} took {time.monotonic() - started_s:.1f} s{detail}")
        finally:
            self.under_way.set()

    def _report_change(self) -> None:
        if not self.under_way.is_set():
            self._on_change()
        self.under_way.set()

    async def undo(self, timeout_s: float) -> None:
        """Undo a started operation, at most once. A failure is reported in ``result.undo_error``.

        ``timeout_s``: how long to wait, before undoing, for a cancelled operation to end and release its locks.
        """
        maintenance = self._maintenance
        self._maintenance = None  # A second call must do nothing.
        if maintenance is None or maintenance.undo is None or self._task is None:
            return
        await asyncio.wait([self._task], timeout=timeout_s)
        try:
            await maintenance.undo()
        except Exception as error:
            self.result = replace(self.result, undo_error=f"the {self._name} could not be undone: {error}")
