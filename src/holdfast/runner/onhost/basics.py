"""What the other modules on a server share: running commands, and telling what happens."""

import json
import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

from holdfast.host.errors import Failed as Failed

# A third of the weight of an ordinary process: a busy server still answers within the limits of its probes.
LOOKING_NICE = 5
# While somebody has it, who that is stands in it.
LOCK = Path("/run/holdfast-apply.lock")
Data = dict[str, Any]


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


def run(argv: list[str], timeout_s: float = 60.0, aside: bool = False) -> Data:
    """Run a command; exit code 124 when it runs out of time, 127 when it is not there.

    ``aside``: it comes after what the server is there for (`put_back`).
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
            start_new_session=aside,
        )
    except OSError as error:
        return {"exit_code": 127, "stdout": "", "stderr": f"{argv[0]}: {error.strerror}"}
    if aside:
        put_back(process.pid)
    with process:
        try:
            stdout, stderr = process.communicate(timeout=timeout_s)
        except subprocess.TimeoutExpired:
            process.kill()
            return {"exit_code": 124, "stdout": "", "stderr": f"no end within {timeout_s:g} s"}
    return {"exit_code": process.returncode, "stdout": stdout, "stderr": stderr}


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
    """Return properties of units as systemd gives them; moments in seconds since 1970, after an ``@``."""
    if not names:
        return {}
    argv = ["systemctl", "show", "--timestamp=unix", "-p", properties, "--", *names]
    blocks = run(argv)["stdout"].strip().split("\n\n")
    found = [dict(line.partition("=")[::2] for line in block.splitlines()) for block in blocks]
    return dict(zip(names, found, strict=False))
