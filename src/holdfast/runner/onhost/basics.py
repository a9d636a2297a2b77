"""What the other modules on a server share: running commands, and telling what happens."""

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from holdfast.host.errors import Failed as Failed

# A third of the weight of an ordinary process: a busy server still answers within the limits of its probes.
LOOKING_NICE = 5
# While somebody has it, who that is stands in it.
LOCK = Path("/run/holdfast-apply.lock")
# Python starts within this time on a server of usual speed, with room to spare.
USUAL_START_S = 0.05
# A limit is stretched this many times at the most: every wait has an end.
SLOWEST = 20.0
# A question that timed out is asked once more, with so many times its limit.
AGAIN = 3
# Our own exit code for that and the one of timeout(1), and curl's.
TIMED_OUT = (124, 28)
# systemctl would give up after 25 s however slow the server is, and end like one that was told no.
NO_BUS_TIMEOUT = {"SYSTEMD_BUS_TIMEOUT": "1d"}
Data = dict[str, Any]


class Unanswered(Exception):
    """A question that got no answer, so nothing is known. It is no `Failed`: nobody may take it for a no."""


def step_back() -> None:
    """Let this process and all that it starts come after what the server is there for."""
    with suppress(OSError):
        # Refused to the first process of a session that we have for ourselves already, as under SSH.
        os.setsid()
    put_back(os.getpid())


def put_back(pid: int) -> None:
    """Let a process and all that it will start come after what the server is there for.

    Sharing between sessions (sched(7), autogroup) comes before sharing by niceness, where the kernel does it.
    """
    # A short command may have ended already.
    with suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, pid, max(LOOKING_NICE, os.getpriority(os.PRIO_PROCESS, pid)))
        if os.getsid(pid) == pid:
            Path(f"/proc/{pid}/autogroup").write_text(str(LOOKING_NICE))


def say(**event: object) -> None:
    """Write one event for the operator's side."""
    sys.stdout.write(json.dumps(event) + "\n")
    sys.stdout.flush()


def slowness() -> float:
    """Return how many times longer than usual things take here just now, from 1 to `SLOWEST`.

    By the start of a program, not by the load: that says nothing of an emulated or throttled processor.
    """
    begun = time.monotonic()
    with suppress(OSError, subprocess.TimeoutExpired):
        subprocess.run([sys.executable, "-I", "-S", "-c", ""], capture_output=True, timeout=SLOWEST * USUAL_START_S)
    return min(max((time.monotonic() - begun) / USUAL_START_S, 1.0), SLOWEST)


def run(argv: list[str], timeout_s: float = 60.0, aside: bool = False) -> Data:
    """Run a command; exit code 124 when it runs out of time, 127 when it is not there.

    ``timeout_s`` is meant for a server of usual speed: when it is over, the `slowness` of this one stretches it.
    ``aside``: it comes after what the server is there for (`put_back`), and keeps its limit: a drill looks in rounds.
    """
    pipe = subprocess.PIPE
    try:
        process = subprocess.Popen(
            argv,
            stdin=subprocess.DEVNULL,
            stdout=pipe,
            stderr=pipe,
            text=True,
            errors="replace",
            env=os.environ | NO_BUS_TIMEOUT,
            start_new_session=aside,
            process_group=None if aside else 0,
        )
    except OSError as error:
        return {"exit_code": 127, "stdout": "", "stderr": f"{argv[0]}: {error.strerror}"}
    if aside:
        put_back(process.pid)
    with process:
        return _ended(process, timeout_s, stretch=not aside)


def _ended(process: subprocess.Popen[str], timeout_s: float, stretch: bool) -> Data:
    """Wait for a process; at the limit it is killed with all that it has started."""
    begun, waited_s, limit_s = time.monotonic(), 0.0, timeout_s
    while waited_s < limit_s:
        try:
            stdout, stderr = process.communicate(timeout=limit_s - waited_s)
        except subprocess.TimeoutExpired:
            waited_s = time.monotonic() - begun
            limit_s = max(limit_s, timeout_s * slowness()) if stretch else limit_s
        else:
            return {"exit_code": process.returncode, "stdout": stdout, "stderr": stderr}
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    return {"exit_code": 124, "stdout": "", "stderr": f"no end within {round(limit_s, 1):g} s"}


def ask(argv: list[str], timeout_s: float = 20.0) -> Data:
    """Run a command that changes nothing, and whose answer will be taken for a fact. Raises Unanswered."""
    for limit_s in (timeout_s, timeout_s * AGAIN):
        if (done := run(argv, limit_s))["exit_code"] not in TIMED_OUT:
            return done
    raise Unanswered(f"{' '.join(argv[:2])} timed out twice: what it asks hangs, or the host is too busy")


def must(argv: list[str], timeout_s: float = 60.0) -> str:
    """Run a command and return its output. Raises Failed with its last words."""
    done = run(argv, timeout_s)
    if done["exit_code"]:
        raise Failed(last_words(argv, done))
    return str(done["stdout"])


def last_words(argv: list[str], done: Data) -> str:
    """Return in one line how a command failed."""
    words = (done["stderr"] or done["stdout"]).strip().splitlines()[-6:]
    return f"{' '.join(argv[:4])}: exit code {done['exit_code']}: " + " / ".join(words)


def unit_states(names: list[str]) -> dict[str, Data]:
    """Return what systemd says of units: UnitFileState is "" for one that does not exist."""
    return unit_facts(names, "Id,ActiveState,UnitFileState,LoadState,NeedDaemonReload")


def unit_facts(names: list[str], properties: str) -> dict[str, Data]:
    """Return properties of units as systemd gives them; moments in seconds since 1970, after an ``@``.

    Raises Unanswered.
    """
    if not names:
        return {}
    argv = ["systemctl", "show", "--timestamp=unix", "-p", properties, "--", *names]
    if (done := ask(argv))["exit_code"] and not done["stdout"]:
        raise Unanswered(last_words(argv, done))
    blocks = done["stdout"].strip().split("\n\n")
    found = [dict(line.partition("=")[::2] for line in block.splitlines()) for block in blocks]
    return dict(zip(names, found, strict=False))
