"""Watch a server during a drill, a test that injects a fault under load.

The work is done in *rounds*, several per second. Each round asks the server's services for their roles (such as
leader), checks which machine has the floating address, and sends the answers to the operator's computer. The health
probes run only when that computer asks for them.

Every answer carries two CLOCK_MONOTONIC timestamps: when the question was sent, and when the reply arrived. If the
machine was frozen in between, the answer may describe any moment between the two.
"""

import os
import select
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, TypedDict

from holdfast.core.preflight.service.neighbours import ArpProber, is_local_address
from holdfast.core.service.processes import lower_own_priority
from holdfast.core.service.protocol import Data, Helper, emit_event
from holdfast.host.commands import DEVNULL, PIPE, spawn
from holdfast.host.errors import HostError
from holdfast.host.probe_runner import ForkedCall, run_probes
from holdfast.host.waiting import FOREVER

# The delay before a command that exited is restarted. Polling a member that is down must be cheap, especially while
# the others elect a new leader.
RETRY_S = 0.5
# Watching ends after this long without input. As long as the operator's computer is connected, it sends clock
# requests at shorter intervals than this.
IDLE_TIMEOUT_S = 30.0
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


class WatchRequest(TypedDict):
    """What to watch, and how often."""

    period_s: float
    address: str
    routed: bool
    watches: Sequence[Data]
    probes: Sequence[Data]


WATCH = Helper[WatchRequest](__name__)


class CommandPoller:
    """A long-running command that reads a question on standard input, and answers it with one line.

    Only one question is pending at a time, so that questions do not pile up while the queried service hangs.
    """

    def __init__(self, key: str, argv: list[str], question: str) -> None:
        self.key = key
        self._argv = argv
        self._question = question.encode() + b"\n"
        self._process: subprocess.Popen[bytes] | None = None
        self._exit_stack = ExitStack()
        self._asked_s: float | None = None
        self._partial_line = b""
        self._next_start_s = 0.0

    @property
    def fd(self) -> int | None:
        """The file descriptor of the command's stdout, or None while it is not running."""
        return self._process.stdout.fileno() if self._process and self._process.stdout else None

    def send_question(self, now_s: float) -> None:
        """Send the question unless the previous one is unanswered. Start the command first if necessary."""
        if self._process is None and now_s >= self._next_start_s:
            self._start(now_s)
        if self._process is None or self._process.stdin is None or self._asked_s is not None:
            return
        with suppress(OSError):
            os.write(self._process.stdin.fileno(), self._question)
            self._asked_s = now_s

    def read_reply(self, now_s: float) -> list[Any] | None:
        """Read available output; return [key, question time, reply time, answer] once a line is complete."""
        fd = self.fd
        data = os.read(fd, 65536) if fd is not None else b""
        if not data:
            self.stop()
            self._next_start_s = now_s + RETRY_S
            return None
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        if not lines or self._asked_s is None:
            return None
        asked_s, self._asked_s = self._asked_s, None
        return [self.key, asked_s, now_s, lines[0].decode(errors="replace")]

    def stop(self) -> None:
        """Stop the command and discard any pending question."""
        self._exit_stack.close()
        self._process, self._asked_s, self._partial_line = None, None, b""

    def _start(self, now_s: float) -> None:
        self._next_start_s = now_s + RETRY_S  # In case the command cannot be started at all.
        with suppress(OSError):
            # The command runs for the whole drill.
            command = spawn(self._argv, FOREVER, stdin=PIPE, stderr=DEVNULL, cwd="/")
            self._process = self._exit_stack.enter_context(command)


class WatchSession:
    """Polls the commands and the floating address in rounds, and reports each round to the operator's computer."""

    def __init__(self, request: WatchRequest) -> None:
        self._request = request
        self._probing: ForkedCall | None = None
        self._period_s = float(request["period_s"])
        self._pollers = [
            CommandPoller(watch["key"], watch["argv"], watch["question"]) for watch in request["watches"]
        ]
        self._address = request["address"]
        self._arp_prober = ArpProber(self._address) if self._address and not request["routed"] else None
        self._answers: list[list[Any]] = []
        self._idle_rounds = 0
        self._partial_line = b""

    def run(self) -> None:
        """Watch until standard input is closed or has been idle for `IDLE_TIMEOUT_S`."""
        mac = self._arp_prober.mac if self._arp_prober else ""
        emit_event(event="hello", boot=BOOT_ID.read_text().strip(), mac=mac, **self._read_clocks())
        # Count rounds, not seconds: time during which the machine was frozen is not idle time.
        while self._idle_rounds * self._period_s < IDLE_TIMEOUT_S:
            self._idle_rounds += 1
            self._send_questions(time.monotonic())
            if not self._collect_answers(time.monotonic() + self._period_s):
                return
            self._report_round()

    def stop(self) -> None:
        """Stop all polled commands."""
        for poller in self._pollers:
            poller.stop()

    def _send_questions(self, now_s: float) -> None:
        for poller in self._pollers:
            poller.send_question(now_s)
        if self._arp_prober:
            self._arp_prober.send_probe(now_s)

    def _collect_answers(self, deadline_s: float) -> bool:
        """Collect answers for one round; return whether the operator's computer is still connected."""
        while (remaining_s := deadline_s - time.monotonic()) > 0:
            fds = [poller.fd for poller in self._pollers if poller.fd is not None]
            if self._arp_prober and self._arp_prober.fd is not None:
                fds.append(self._arp_prober.fd)
            if probing := self._probing:
                fds.append(probing.fileno())
            ready = select.select([sys.stdin.fileno(), *fds], [], [], remaining_s)[0]
            now_s = time.monotonic()
            if sys.stdin.fileno() in ready and not self._read_operator_input():
                return False
            for poller in self._pollers:
                if poller.fd in ready and (reply := poller.read_reply(now_s)):
                    self._answers.append(reply)
            if self._arp_prober and self._arp_prober.fd in ready:
                self._arp_prober.read_reply(now_s)
            if probing and probing.fileno() in ready and probing.receive():
                self._probing = None
                with suppress(HostError):
                    emit_event(**probing.wait_for_result())
        return True

    def _read_operator_input(self) -> bool:
        """Handle requests for the probes and for the clock; return whether standard input is still open."""
        # Read without buffering, because select does not see data that is already in Python's buffer.
        data = os.read(sys.stdin.fileno(), 4096)
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        for line in lines:
            verb, _, request_id = line.decode(errors="replace").partition(" ")
            if verb == "probe":
                self._start_probes(request_id)
            else:
                emit_event(event="clock", n=request_id, **self._read_clocks())
        self._idle_rounds = 0
        return bool(data)

    def _start_probes(self, request_id: str) -> None:
        """Run the probes in a child process, unless the previous run is still in progress."""
        # A fault may have exhausted the machine's memory or processes. The request then gets no answer.
        with suppress(OSError):
            self._probing = self._probing or ForkedCall(lambda: _run_probes(self._request, request_id))

    def _read_clocks(self) -> Data:
        return {"mono_s": time.monotonic(), "wall_s": time.time()}

    def _report_round(self) -> None:
        answers, self._answers = self._answers, []
        arp = self._arp_prober.result(time.monotonic()) if self._arp_prober else None
        address_check = self._check_floating_address() if self._address and not arp else None
        emit_event(event="seen", mono_s=time.monotonic(), answers=answers, arp=arp, holds=address_check)

    def _check_floating_address(self) -> list[Any]:
        """Return the start and end time of the check, and whether this machine had the floating address."""
        asked_s, has_address = time.monotonic(), is_local_address(self._address)
        return [asked_s, time.monotonic(), has_address]


def answer(request: WatchRequest) -> Data:
    """Watch until the operator's computer ends the session or disconnects."""
    session = WatchSession(request)
    try:
        session.run()
    finally:
        session.stop()
    return {}


def _run_probes(request: WatchRequest, request_id: str) -> Data:
    """Run the health probes, and return the event with their answers.

    Their timeouts are not extended on a slow host, because a drill polls at fixed intervals.
    """
    lower_own_priority()
    return {"event": "probed", "n": request_id, "outputs": run_probes(request["probes"], scale_timeout=False)}
