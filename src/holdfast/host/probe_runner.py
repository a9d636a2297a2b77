"""Run the collectors of probes, each in a process of its own and under its timeout.

A probe is a health check. Its *collector* gathers data on the server, and its *reader* interprets that data.

A probe is given as JSON data with the keys ``key``, ``collect`` (a `Call` of `core/contract/probes.py`) and
``timeout_s``. Its answer is the collector's result, or one of these:

- ``{"error": TEXT}`` if the collector raised OSError or HostError. The reader decides what that means.
- ``{"exception": TEXT}`` if the collector failed in any other way.
- `TIMED_OUT` if the collector did not end in time.

This module imports no reader, to keep the operator's commands fast. They send this module to the server together with
everything that it imports, and the server has to compile all of that code.
"""

import gc
import json
import os
import select
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any

from holdfast.catalog import locate_module
from holdfast.host import commands
from holdfast.host.errors import HostError

Data = dict[str, Any]
TIMED_OUT = {"exit_code": commands.TIMED_OUT}
# One probe per processor, plus one that may be waiting for I/O. More probes would compete for the kernel's locks on
# shared libraries. That delays the start of every other process, whatever its priority. With eight probes on two
# processors, the delay is 0.3 s.
MAX_PARALLEL_PROBES = min(8, (os.cpu_count() or 1) + 1)
# The children that were killed and have not been reaped yet.
_abandoned_pids: set[int] = set()


class ForkedCall:
    """A function that runs in a child process and returns JSON data. The caller must have no other threads."""

    def __init__(self, function: Callable[[], Data]) -> None:
        self._read_fd, write_fd = os.pipe()
        self._received = b""
        self.pid = os.fork()
        if not self.pid:
            try:
                _keep_only_stdout(write_fd)
                with os.fdopen(1, "w") as stdout:
                    stdout.write(json.dumps(function()))
            finally:
                os._exit(0)
        os.close(write_fd)

    def fileno(self) -> int:
        """Return the descriptor that becomes readable when `receive` would not block."""
        return self._read_fd

    def receive(self) -> bool:
        """Read the next piece of the result, and return whether the result is complete."""
        piece = os.read(self._read_fd, 65536)
        self._received += piece
        return not piece

    def wait_for_result(self) -> Data:
        """Return the function's result. Raises HostError if the child died or the function raised."""
        while not self.receive():
            pass
        os.close(self._read_fd)
        os.waitpid(self.pid, 0)
        try:
            return dict(json.loads(self._received))
        except ValueError:
            raise HostError("a child process ended without a result") from None

    def abandon(self) -> None:
        """Kill the child and its descendants without waiting: a process stuck on a dead disk survives SIGKILL."""
        commands.kill_tree(self.pid)
        os.close(self._read_fd)
        _abandoned_pids.add(self.pid)


def _reap_abandoned_children() -> None:
    """Reap the killed children that have exited.

    A long-lived caller may run probes for hours, and zombies would count towards the limit on its unit's tasks.
    """
    for pid in tuple(_abandoned_pids):
        with suppress(ChildProcessError):
            reaped_pid, _ = os.waitpid(pid, os.WNOHANG)
            if not reaped_pid:
                continue
        _abandoned_pids.remove(pid)


def _keep_only_stdout(stdout_fd: int) -> None:
    """Close the parent's descriptors in a child, so that a hung child holds no lock and no connection."""
    # Keep the garbage collector away from objects inherited from the parent. Collecting a file object would close its
    # descriptor, whose number the child may have reused by then.
    gc.freeze()
    os.dup2(stdout_fd, 1)
    null_fd = os.open(os.devnull, os.O_RDWR)
    os.dup2(null_fd, 0)
    os.dup2(null_fd, 2)
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))


class _RunningProbe(ForkedCall):
    def __init__(self, probe: Mapping[str, Any]) -> None:
        super().__init__(partial(_collect, probe["collect"]))
        self.key, self._timeout_s, self._started_s = probe["key"], probe["timeout_s"], time.monotonic()
        self.deadline_s = self._started_s + self._timeout_s

    def poll(self, is_readable: bool, now_s: float, scale_timeout: bool) -> Data | None:
        """Return the answer, or None while the probe is still running and has time left."""
        if is_readable:
            try:
                return self.wait_for_result() if self.receive() else None
            except HostError as error:
                return {"exception": str(error)}
        if now_s >= self.deadline_s and scale_timeout:
            self.deadline_s = self._started_s + self._timeout_s * commands.measure_slowness()
        if now_s < self.deadline_s:
            return None
        self.abandon()
        return TIMED_OUT


def run_probes(
    probes: Sequence[Mapping[str, Any]], *, scale_timeout: bool, max_parallel: int = MAX_PARALLEL_PROBES
) -> dict[str, Data]:
    """Run probes and return their answers by key. With ``scale_timeout``, they get more time on a slow server.

    Raises OSError if no process can be created.
    """
    _reap_abandoned_children()
    for probe in probes:
        # Import each module once, instead of in every child. If that fails, the child reports it.
        with suppress(Exception):
            load_function(probe["collect"])
    answers: dict[str, Data] = {}
    waiting = list(probes)
    running: list[_RunningProbe] = []
    while waiting or running:
        while waiting and len(running) < max_parallel:
            running.append(_RunningProbe(waiting.pop(0)))
        now_s = time.monotonic()
        remaining_s = min(child.deadline_s for child in running) - now_s
        readable, _, _ = select.select(running, [], [], max(remaining_s, 0))
        for child in tuple(running):
            if (answer := child.poll(child in readable, now_s, scale_timeout)) is not None:
                answers[child.key] = answer
                running.remove(child)
    return answers


def load_function(call: Mapping[str, Any]) -> Callable[..., Any]:
    """Import the function that a `Call` names, and bind its options."""
    module, _, name = call["function"].partition(":")
    return partial(getattr(import_module(locate_module(module)), name), **call["options"])


def _collect(call: Mapping[str, Any]) -> Data:
    # Start a new process group, so that killing the probe also kills its background processes.
    os.setpgid(0, 0)
    os.environ.update(commands.NO_BUS_TIMEOUT)
    try:
        return dict(load_function(call)())
    except TimeoutError:
        return TIMED_OUT
    except (OSError, HostError) as error:
        return {"error": str(error)}
    except Exception as error:
        return {"exception": f"{type(error).__name__}: {error}"}
