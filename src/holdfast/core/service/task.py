"""Run a command as a transient systemd unit, so that it survives a lost connection and can be followed again.

A server runs one task at a time, because starting one requires the cluster lock. While the task runs, only the
operation that started it can take that lock again (see `hold.py`). Neither the task nor its files survive a reboot.
"""

import json
import os
import select
import time
from pathlib import Path

from holdfast.core.service.processes import run_checked
from holdfast.core.service.protocol import Data, emit_event
from holdfast.core.service.requests import TaskRequest
from holdfast.core.service.systemd import read_unit_properties
from holdfast.host.activity import measure_disk_bytes
from holdfast.host.commands import TIMED_OUT
from holdfast.host.errors import HostError
from holdfast.host.files import make_folder, remove, replace
from holdfast.host.ledger import APPLY_LOCK

UNIT = "holdfast-task.service"
# The operator's computer sends this command after it has received a task's failure. The server does not reset the
# unit when the task ends, because the operator may have disconnected, and the next run must still see the failure.
RESET_FAILED_ARGV = ["systemctl", "reset-failed", UNIT]
FOLDER = Path("/run/holdfast-task")
# One file holds the task's owner, command and start time, and the other its output.
INFO_FILE, OUTPUT_FILE = FOLDER / "note.json", FOLDER / "output"
RUNNING_STATES = ("active", "activating", "deactivating", "reloading")
# Work that is not urgent gets only idle CPU and disk time.
LOW_PRIORITY_PROPERTIES = ("Nice=19", "CPUWeight=idle", "IOSchedulingClass=idle")
# The time between progress events. Sending them is also how this process notices a lost connection to the operator.
PROGRESS_INTERVAL_S = 5.0
# The time that systemd needs to notice that a process has started or exited.
SETTLE_S = 0.02
# The number of output lines that the summary of a task quotes.
SUMMARY_LINE_COUNT = 12
# Streamed output reaches the operator within this time.
STREAM_INTERVAL_S = 1.0


def answer(request: TaskRequest) -> Data:
    """Start ``argv`` as a task, and follow the task to its end. If ``argv`` is empty, follow the running task.

    With ``stream_output``, every line of output is sent to the operator. The answer has the ``exit_code`` (124 after
    a timeout), ``last_lines`` (a list with only the last line of output), and a ``summary`` for error messages.
    """
    if request["argv"]:
        start_task(request)
    return follow_task()


def current_task() -> Data:
    """Return the owner, description and start time of the running task, or {} if none is running."""
    is_running = INFO_FILE.exists() and read_task_unit()["ActiveState"] in RUNNING_STATES
    return dict(json.loads(INFO_FILE.read_text())) if is_running else {}


def read_task_unit() -> Data:
    """Return the unit's properties. systemd discards a successful unit, which then looks as if it never ran."""
    return read_unit_properties([UNIT], "ActiveState,MainPID,Result,ExecMainStatus")[UNIT]


def start_task(request: TaskRequest) -> None:
    """Start a task as a unit, first reporting an earlier failure that no operator has seen. Raises HostError."""
    if (unit_state := read_task_unit())["ActiveState"] == "failed":
        emit_event(event="note", text=f"a task of an earlier run failed: {read_task_result(unit_state)['summary']}")
        run_checked(RESET_FAILED_ARGV)
    make_folder(FOLDER, 0o700, 0, 0)
    if not (owner := APPLY_LOCK.read_text()):
        raise HostError("the lock on this host expired after 30 s without a heartbeat; run the command again")
    # The key "aloud" means that the output is streamed. It keeps that name because other versions of Holdfast may
    # read this file.
    task_info = json.loads(owner) | {"what": request["what"], "aloud": request.get("stream_output", False)}
    replace(INFO_FILE, json.dumps(task_info).encode(), 0o600)
    remove(OUTPUT_FILE)
    properties = [f"RuntimeMaxSec={request['timeout_s']:g}", f"StandardOutput=append:{OUTPUT_FILE}"]
    if request["low_priority"]:
        properties += LOW_PRIORITY_PROPERTIES
    options = [f"--unit={UNIT}", f"--description={request['what']}"]
    options += [f"--property={unit_property}" for unit_property in properties]
    # Pass arguments literally: $NAME is for the command's own shell to expand.
    run_checked(["systemd-run", "--quiet", "--expand-environment=no", *options, "--", *request["argv"]])


def follow_task() -> Data:
    """Wait for the unit to end and return its result.

    Meanwhile, send either all of its output or, at intervals, only its latest line.
    """
    started_s = reported_s = time.monotonic()
    streaming = INFO_FILE.exists() and json.loads(INFO_FILE.read_text()).get("aloud", False)
    offset_bytes, replaces_progress = 0, False
    while (unit_state := read_task_unit())["ActiveState"] in RUNNING_STATES:
        wait_for_exit(int(unit_state["MainPID"]), STREAM_INTERVAL_S if streaming else PROGRESS_INTERVAL_S)
        if streaming and (new_offset_bytes := forward_output(offset_bytes)) > offset_bytes:
            # A progress line may overwrite earlier progress, but never a line of output.
            offset_bytes, replaces_progress = new_offset_bytes, False
        if time.monotonic() - reported_s >= PROGRESS_INTERVAL_S:
            reported_s = time.monotonic()
            # Streamed lines have already been sent, so the text is then just, for example, "10 s  so far".
            detail = "so far" if streaming else "".join(read_output_lines()[-1:])
            text = f"{reported_s - started_s:.0f} s  {detail}".strip()
            disk_bytes = measure_disk_bytes([UNIT])
            emit_event(event="progress", text=text, replaces_progress=replaces_progress, disk_bytes=disk_bytes)
            replaces_progress = True
    if streaming:
        forward_output(offset_bytes)
    return read_task_result(unit_state)


def forward_output(offset_bytes: int) -> int:
    """Send the complete lines of output after ``offset_bytes`` to the operator; return the next offset."""
    if not OUTPUT_FILE.exists():
        return offset_bytes
    with OUTPUT_FILE.open("rb") as file:
        file.seek(offset_bytes)
        new_bytes = file.read()
    complete_lines = new_bytes[: new_bytes.rfind(b"\n") + 1]
    for line in complete_lines.decode(errors="replace").splitlines():
        emit_event(event="note", text="".join(char for char in line if char.isprintable()))
    return offset_bytes + len(complete_lines)


def wait_for_exit(pid: int, timeout_s: float) -> None:
    """Wait at most ``timeout_s`` for a process to exit."""
    try:
        pidfd = os.pidfd_open(pid)
    except OSError:
        # The process has exited, or has not started yet.
        time.sleep(SETTLE_S)
        return
    try:
        select.select([pidfd], [], [], timeout_s)
    finally:
        os.close(pidfd)


def read_task_result(unit_state: Data) -> Data:
    """Return the task's result, given the final state of its unit."""
    exit_code = TIMED_OUT if unit_state["Result"] == "timeout" else int(unit_state["ExecMainStatus"])
    lines = read_output_lines()
    summary = f"exit code {exit_code}: {' / '.join(lines[-SUMMARY_LINE_COUNT:]) or 'no output'}"
    return {"exit_code": exit_code, "last_lines": lines[-1:], "summary": summary}


def read_output_lines() -> list[str]:
    """Return the task's output as lines."""
    return OUTPUT_FILE.read_text(errors="replace").splitlines() if OUTPUT_FILE.exists() else []
