"""Run a command as a transient systemd unit, so that it survives a lost connection and can be followed again.

A server runs one task at a time, because starting one requires the lock. While it runs, only the same operation can
take the lock again (`hold`). Neither the task nor its files survive a reboot.
"""

import json
import os
import select
import time
from pathlib import Path

from holdfast.host.activity import disk_bytes_of
from holdfast.host.commands import TIMED_OUT
from holdfast.host.errors import Failed
from holdfast.host.files import make_folder, remove, replace
from holdfast.host.ledger import APPLY_LOCK
from holdfast.runner.onhost.processes import must
from holdfast.runner.onhost.protocol import Data, say
from holdfast.runner.onhost.systemd import unit_facts

UNIT = "holdfast-task.service"
# The operator's side resets a failed unit once it has the result: the follower here may have lost its operator.
FORGET = ["systemctl", "reset-failed", UNIT]
FOLDER = Path("/run/holdfast-task")
# The task's owner, command and start time; and its output.
NOTE, OUTPUT = FOLDER / "note.json", FOLDER / "output"
AT_WORK = ("active", "activating", "deactivating", "reloading")
# Work that is not urgent gets only idle CPU and disk time.
ASIDE = ("Nice=19", "CPUWeight=idle", "IOSchedulingClass=idle")
# Progress events also reveal that the operator's connection is gone.
PROGRESS_S = 5.0
# The time that systemd needs to catch up with the kernel's view of a process.
SETTLED_S = 0.02
LAST_LINES = 12
# Streamed output reaches the operator within this time.
ALOUD_S = 1.0


def answer(request: Data) -> Data:
    """Start ``argv`` as a task unless it is empty, and follow the running task to its end.

    ``aloud`` streams every line of output to the operator. Returns ``exit_code`` (124 after a timeout), the ``last``
    line of output, if any, and a summary for error messages in ``words``.
    """
    if request["argv"]:
        start(request)
    return follow()


def at_work() -> Data:
    """Return the owner, description and start time of the running task, or {} if none is running."""
    task: Data = json.loads(NOTE.read_text()) if NOTE.exists() and state()["ActiveState"] in AT_WORK else {}
    return task


def state() -> Data:
    """Return the unit's properties. systemd discards a successful unit, which then looks as if it never ran."""
    return unit_facts([UNIT], "ActiveState,MainPID,Result,ExecMainStatus")[UNIT]


def start(request: Data) -> None:
    """Start a task as a unit, first reporting an earlier failure that no operator has seen. Raises Failed."""
    if (unit_state := state())["ActiveState"] == "failed":
        say(event="note", text=f"an interrupted run failed here: {ended(unit_state)['words']}")
        must(FORGET)
    make_folder(FOLDER, 0o700, 0, 0)
    if not (owner := APPLY_LOCK.read_text()):
        raise Failed("nobody was heard here for half a minute, so this server has given the lock free: try again")
    task_info = json.loads(owner) | {"what": request["what"], "aloud": request.get("aloud", False)}
    replace(NOTE, json.dumps(task_info).encode(), 0o600)
    remove(OUTPUT)
    priority_properties = ASIDE if request["aside"] else ()
    properties = (f"RuntimeMaxSec={request['timeout_s']:g}", f"StandardOutput=append:{OUTPUT}", *priority_properties)
    options = [
        f"--unit={UNIT}",
        f"--description={request['what']}",
        *(f"--property={unit_property}" for unit_property in properties),
    ]
    # Pass arguments literally: $NAME is for the command's own shell to expand.
    must(["systemd-run", "--quiet", "--expand-environment=no", *options, "--", *request["argv"]])


def follow() -> Data:
    """Wait for the unit to end and return its result, sending all output or periodically the last line."""
    started_s = reported_s = time.monotonic()
    streaming, offset_bytes, replaces_progress = (
        NOTE.exists() and json.loads(NOTE.read_text()).get("aloud", False),
        0,
        False,
    )
    while (unit_state := state())["ActiveState"] in AT_WORK:
        wait_for_end(int(unit_state["MainPID"]), ALOUD_S if streaming else PROGRESS_S)
        if streaming and (new_offset_bytes := read_aloud(offset_bytes)) > offset_bytes:
            # A progress line may overwrite earlier progress, but never a line of output.
            offset_bytes, replaces_progress = new_offset_bytes, False
        if time.monotonic() - reported_s >= PROGRESS_S:
            reported_s = time.monotonic()
            last_line = "so far" if streaming else "".join(written()[-1:])
            text = f"{reported_s - started_s:.0f} s  {last_line}".strip()
            say(event="progress", text=text, again=replaces_progress, disk_bytes=disk_bytes_of([UNIT]))
            replaces_progress = True
    if streaming:
        read_aloud(offset_bytes)
    return ended(unit_state)


def read_aloud(offset_bytes: int) -> int:
    """Send the complete lines of output after ``offset_bytes`` to the operator; return the next offset."""
    if not OUTPUT.exists():
        return offset_bytes
    with OUTPUT.open("rb") as file:
        file.seek(offset_bytes)
        new_bytes = file.read()
    complete_lines = new_bytes[: new_bytes.rfind(b"\n") + 1]
    for line in complete_lines.decode(errors="replace").splitlines():
        say(event="note", text="".join(char for char in line if char.isprintable()))
    return offset_bytes + len(complete_lines)


def wait_for_end(pid: int, timeout_s: float) -> None:
    """Wait at most ``timeout_s`` for a process to exit."""
    try:
        pidfd = os.pidfd_open(pid)
    except OSError:
        # The process has exited, or has not started yet.
        time.sleep(SETTLED_S)
        return
    try:
        select.select([pidfd], [], [], timeout_s)
    finally:
        os.close(pidfd)


def ended(unit_state: Data) -> Data:
    """Return the task's result, given the final state of its unit."""
    exit_code = TIMED_OUT if unit_state["Result"] == "timeout" else int(unit_state["ExecMainStatus"])
    output_tail = " / ".join(written()[-LAST_LINES:]) or "it wrote nothing"
    return {"exit_code": exit_code, "last": written()[-1:], "words": f"exit code {exit_code}: {output_tail}"}


def written() -> list[str]:
    """Return the task's output as lines."""
    return OUTPUT.read_text(errors="replace").splitlines() if OUTPUT.exists() else []
