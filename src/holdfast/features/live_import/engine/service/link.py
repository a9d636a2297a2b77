"""An SSH connection to the helper program on the old server (`service/old_server.py`), for a live import.

That program keeps the cutover record (`features/live_import/cutover_state.py`), which holds the state of the import.
"""

import json
import os
import select
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from subprocess import Popen
from typing import Any, TypeVar

from holdfast.core.contract.hooks.live_import import RENEWAL_HINT, Command
from holdfast.features.live_import import cutover_state
from holdfast.features.live_import.cutover_state import Record
from holdfast.host import commands, files, records
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER

from .settings import ImporterSettings

T = TypeVar("T")
REQUEST_TIMEOUT_S = 30.0
# The old server is untrusted, and must not be able to exhaust this host's memory.
# The limit is enough for a listing of a million files.
MAX_RESPONSE_BYTES = 2**27
# How long the operator's permission to commit lasts. A host that restarts in the pause must still find it valid.
ARMED_S = 600.0


class LinkError(HostError):
    """The connection to the old server has failed, and cannot be used again."""


@dataclass(frozen=True, slots=True)
class _Response:
    result: Any = None
    error: str = ""


class Link:
    """One SSH session with the old server. It implements `Shell`, so it can also run commands there."""

    def __init__(self, settings: ImporterSettings, process: "Popen[bytes]") -> None:
        self._settings, self._process, self._lock = settings, process, threading.Lock()

    def call(self, result_type: type[T], method: str, wait_s: float = REQUEST_TIMEOUT_S, **arguments: object) -> T:
        """Call a method of the old server's `Session`, and return its result. Raises LinkError, HostError."""
        assert self._process.stdin
        request = records.to_json({"method": method, **arguments}).encode() + b"\n"
        with self._lock:
            try:
                self._process.stdin.write(request)
                self._process.stdin.flush()
                response = records.load(_Response, json.loads(self._read_line(wait_s)))
            except (OSError, ValueError, RecursionError) as error:
                raise LinkError(f"the old server does not answer: {self._kill() or error}") from error
        if response.error:
            raise HostError(f"on the old server: {response.error}")
        return records.load(result_type, response.result)

    def _read_line(self, wait_s: float) -> bytearray:
        assert self._process.stdout
        line, deadline_s = bytearray(), time.monotonic() + wait_s
        while not line.endswith(b"\n"):
            remaining_s = None if wait_s == FOREVER else max(deadline_s - time.monotonic(), 0)
            if not select.select([self._process.stdout], [], [], remaining_s)[0]:
                raise TimeoutError(f"no response within {wait_s:g} s")
            if not (data := os.read(self._process.stdout.fileno(), 2**20)) or len(line) > MAX_RESPONSE_BYTES:
                raise ConnectionError("the connection was closed, or the response is too long")
            line += data
        return line

    def _kill(self) -> str:
        """Kill ssh, and return the last line of its stderr."""
        assert self._process.stderr
        self._process.kill()
        has_message = select.select([self._process.stderr], [], [], 0)[0]
        message = os.read(self._process.stderr.fileno(), 4096) if has_message else b""
        last_line = message.decode(errors="replace").strip().rpartition("\n")[2]
        return f"{last_line} ({RENEWAL_HINT})" if "Permission denied" in last_line else last_line

    def watch(self, known: Record | None = None, timeout_s: float = 0.0) -> Record:
        """Return the record as soon as it differs from ``known``, or at the timeout. Raises LinkError, HostError.

        A commit is believed only if the operator has armed this host. A marker file is then written, and from then
        on, the returned state is always COMMITTED, whatever the old server says.
        """
        record = self.call(Record, "watch", timeout_s + REQUEST_TIMEOUT_S, known=known, timeout_s=timeout_s)
        if self._settings.opened_file.exists():
            return replace(record, state=cutover_state.COMMITTED)
        if record.state == cutover_state.COMMITTED:
            armed_file = self._settings.armed_file
            if not armed_file.exists() or time.time() - armed_file.stat().st_mtime > ARMED_S:
                raise HostError(
                    "the old server reports an unexpected commit; holdfast app import --cutover checks it"
                )
            files.replace(self._settings.opened_file, "")
        return record

    def vote(self, voter: str, record: Record, failure: str = "", fence: object = None) -> None:
        """Report whether ``voter`` has completed the work that the record's state requires.

        Raises LinkError, HostError.
        """
        self.call(
            Record, "vote", voter=voter, attempt=record.attempt, state=record.state, failure=failure, fence=fence
        )

    def run(self, command: Command) -> str:
        """See `Shell.run`."""
        return self.call(str, "run", command.timeout_s + REQUEST_TIMEOUT_S, command=command)


@contextmanager
def open_link(settings: ImporterSettings) -> Iterator[Link]:
    """Yield a new connection. Its first call raises LinkError if the old server cannot be reached."""
    # "old" is the old server's alias in ssh_config. The key has a forced command there.
    argv = ("ssh", "-F", f"{settings.config_folder}/ssh_config", "-T", "old")
    with commands.spawn(argv, FOREVER, stdin=commands.PIPE) as process:
        yield Link(settings, process)
