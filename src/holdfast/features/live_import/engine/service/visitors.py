"""Route this host's visitors during a live import.

There are three modes: FORWARD sends requests to the old site, HOLD queues them, and OPEN sends them to the new
application. The mode follows from the cutover record (`features/live_import/cutover_state.py`), which the old server
keeps.
"""

import time
from concurrent.futures import ThreadPoolExecutor

from holdfast.core.contract.hooks.live_import import FORWARD, HOLD, OPEN
from holdfast.features.live_import import cutover_state
from holdfast.features.live_import.cutover_state import Record
from holdfast.host import commands
from holdfast.host.errors import HostError

from .link import open_link
from .settings import ImporterSettings, Reports

JOB = "visitors"
HOOK_TIMEOUT_S, WATCH_TIMEOUT_S, HOLD_WATCH_TIMEOUT_S = 30.0, 10.0, 1.0
# If a cutover exceeds its time limit, requests are held this much longer, so that the old site can reopen.
REOPEN_WAIT_S = 5.0


class VisitorsJob:
    """Switches this host's mode, by running each program in the hooks folder with the new mode as its argument."""

    def __init__(self, settings: ImporterSettings, reports: Reports) -> None:
        self._settings, self._reports = settings, reports
        self._mode = ""
        # The last cutover attempt for which requests were held, and when that hold must end.
        self._held_attempt, self._hold_until_s = -1, 0.0

    def run(self) -> None:
        """Track the cutover record until this host is in the mode OPEN. Raises HostError, OSError."""
        if self._settings.opened_file.exists():
            self._switch(OPEN)
        elif self._mode != HOLD or time.monotonic() > self._hold_until_s:
            # Forwarding is safe whatever the record says, because at worst the old site refuses the request.
            self._switch(FORWARD)
        if self._mode != OPEN:
            self._follow_record()
        self._reports.withdraw(JOB)

    def _follow_record(self) -> None:
        record: Record | None = None
        with open_link(self._settings) as link:
            while self._mode != OPEN:
                record = link.watch(record, HOLD_WATCH_TIMEOUT_S if self._mode == HOLD else WATCH_TIMEOUT_S)
                if record.state in cutover_state.PAUSED_STATES and record.attempt != self._held_attempt:
                    self._held_attempt = record.attempt
                    self._hold_until_s = time.monotonic() + record.pause_limit_s + REOPEN_WAIT_S
                if record.state == cutover_state.COMMITTED:
                    self._switch(OPEN)
                elif record.state in cutover_state.PAUSED_STATES and time.monotonic() < self._hold_until_s:
                    self._switch(HOLD)
                else:
                    self._switch(FORWARD)
                # In these states the old server waits for each edge host to confirm that it is ready.
                if (
                    record.state in (cutover_state.VERIFYING, cutover_state.HOLDING)
                    and self._settings.host not in record.votes
                ):
                    link.vote(self._settings.host, record)
                self._reports.withdraw(JOB)

    def _switch(self, mode: str) -> None:
        if mode == self._mode:
            return
        # If a hook fails, the mode is unknown, and the next switch must run all hooks again.
        self._mode = ""
        hooks = sorted(self._settings.hooks_folder.glob("[!.]*"))
        with ThreadPoolExecutor(len(hooks) or 1) as pool:
            results = list(pool.map(lambda hook: commands.run((hook, mode), HOOK_TIMEOUT_S), hooks))
        if failures := [result.failure for result in results if not result.ok]:
            raise HostError(f"cannot switch to {mode}: {'; '.join(failures)}")
        self._mode = mode
        if mode == OPEN:
            # The operator's command waits for this file before it stops the importer.
            (self._settings.run_folder / "open").touch()
        print(f"{JOB}: {mode}")
