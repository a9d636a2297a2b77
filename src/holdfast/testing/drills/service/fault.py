"""Inject or undo a fault on one machine. A dead man's switch undoes the fault if the operator does not.

The request's ``id`` names the fault, and its ``do`` selects one of two actions:
- "inject" starts the switch, and then runs the commands in the request's ``inject``. The switch is a program that
  runs the commands in the request's ``heal`` after ``undo_after_s`` seconds. Its source code is in the request's
  ``switch``. If ``heal`` is empty, no switch is started.
- "heal" undoes the fault with the commands in the request's ``heal``, or, if there are none, with those that "inject"
  stored. The answer's ``by_switch`` tells whether the switch had already fired.

For both actions, the answer's ``took_s`` is the duration. `FAULTS_DIR` has one folder for each fault. Neither the
folders nor the switches survive a reboot.
"""

import json
import os
import re
import signal
import time
from pathlib import Path
from typing import Any, NotRequired, TypedDict

from holdfast.core.service.processes import run
from holdfast.core.service.protocol import Data, Helper
from holdfast.host.commands import DEVNULL, output
from holdfast.host.errors import HostError
from holdfast.host.files import is_folder, make_folder, remove, remove_empty_folder, replace
from holdfast.host.waiting import holds_within
from holdfast.testing.drills.service.switch import (
    ARMED_FILE,
    FIRED_FILE,
    PID_FILE,
    lock_fault,
    read_optional_json,
    run_undo_commands,
    try_command,
)

FAULTS_DIR = Path("/run/holdfast-drill")
FAULT_ID_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}")
START_TIMEOUT_S = READY_TIMEOUT_S = 10.0
POLL_S = 0.005
# How long a fault's folder is kept after its switch has fired. Only the drill that armed the switch reads the folder.
FIRED_RETENTION_S = 3600.0
SYSTEMD = Path("/run/systemd/system")


class FaultRequest(TypedDict):
    """A fault to inject or to heal. ``switch`` is the source of the program that undoes it."""

    do: str
    id: str
    heal: Any
    inject: NotRequired[Any]
    undo_after_s: NotRequired[float]
    switch: NotRequired[str]


FAULT = Helper[FaultRequest](__name__)


def answer(request: FaultRequest) -> Data:
    """Inject or undo a fault, as ``do`` selects. Raises HostError."""
    return {"inject": inject, "heal": heal}[request["do"]](request)


def inject(request: FaultRequest) -> Data:
    """Arm the switch, then inject the fault. If either fails, undo the fault and raise HostError."""
    folder = folder_of(request["id"])
    remove_old_faults()
    if request["heal"]:
        arm(folder, request)
    started_s = time.monotonic()
    for argv in request["inject"]:
        if error := try_command(argv):
            raise HostError("; ".join([error, *roll_back_injection(folder, request["heal"])]))
    return {"took_s": round(time.monotonic() - started_s, 3)}


def folder_of(fault: str) -> Path:
    """Return the folder of a fault. Raises HostError for an invalid name."""
    if not FAULT_ID_PATTERN.fullmatch(fault):
        raise HostError(f"{fault!r} is not a valid fault name: use up to 100 letters, digits, '.', '_' and '-'")
    return FAULTS_DIR / fault


def arm(folder: Path, request: FaultRequest) -> None:
    """Start the dead man's switch and wait until it is ready.

    Raises HostError on a timeout, or if the fault is already armed.
    """
    if is_abandoned(folder):
        heal({"do": "heal", "id": folder.name, "heal": []})
    if is_folder(folder):
        raise HostError(f"fault {folder.name} is already armed: heal it first")
    make_folder(folder, 0o700, os.geteuid(), os.getegid())
    state = {"undo_after_s": request["undo_after_s"], "heal": request["heal"]}
    replace(folder / ARMED_FILE, json.dumps(state), 0o600)
    replace(folder / "switch.py", request["switch"], 0o600)
    start_switch(folder)
    if not holds_within((folder / PID_FILE).exists, READY_TIMEOUT_S, POLL_S):
        remove(folder)
        raise HostError(f"the dead man's switch did not start within {READY_TIMEOUT_S:g} s, so no fault was injected")


def start_switch(folder: Path) -> None:
    """Start the switch so that it survives the end of the SSH connection and the OOM killer."""
    command = ["python3", "-Xutf8", "-I", "-S", str(folder / "switch.py"), str(folder)]
    if SYSTEMD.is_dir():
        unit = f"--unit=holdfast-undo-{folder.name}"
        options = ["--property=OOMScoreAdjust=-1000", "--description=Undo a drill's fault"]
        if run(["systemd-run", "--quiet", "--collect", unit, *options, "--", *command], START_TIMEOUT_S).ok:
            return
    # The switch must inherit no pipe: the SSH connection would wait for it to close.
    output(["setsid", "--fork", *command], START_TIMEOUT_S, stdout=DEVNULL, stderr=DEVNULL, cwd="/")


def roll_back_injection(folder: Path, commands: list[list[str]]) -> list[str]:
    """Undo a partly injected fault, and return the errors. If there are any, the switch stays armed."""
    with lock_fault(folder):
        if errors := run_undo_commands(commands):
            return [f"undoing it failed too: {error}" for error in errors]
        disarm(folder)
    return []


def heal(request: FaultRequest) -> Data:
    """Undo a fault and disarm its switch. Raises HostError when it cannot be undone; the switch stays armed then."""
    folder = folder_of(request["id"])
    started_s = time.monotonic()
    with lock_fault(folder):
        fired = (folder / FIRED_FILE).exists()
        stored_state = read_optional_json(folder / ARMED_FILE) or {}
        if errors := run_undo_commands(request["heal"] or stored_state.get("heal", [])):
            raise HostError("; ".join(errors))
        disarm(folder)
    return {"by_switch": fired, "took_s": round(time.monotonic() - started_s, 3)}


def disarm(folder: Path) -> None:
    """Stop a switch and remove its fault's folder, and `FAULTS_DIR` too if that is then empty."""
    if is_switch_running(folder):
        os.kill(read_optional_json(folder / PID_FILE), signal.SIGTERM)
    remove(folder)
    remove_empty_folder(FAULTS_DIR)


def is_switch_running(folder: Path) -> bool:
    """Return whether the switch of a fault is still running."""
    try:
        arguments = Path(f"/proc/{read_optional_json(folder / PID_FILE)}/cmdline").read_bytes().split(b"\0")
    except (FileNotFoundError, ProcessLookupError):
        return False
    return str(folder).encode() in arguments


def is_abandoned(folder: Path) -> bool:
    """Return whether a fault is left over from an earlier drill: its switch was started, but has since exited.

    The switch has fired or was killed, so nothing will undo the fault any more.
    """
    return (folder / PID_FILE).exists() and not is_switch_running(folder)


def remove_old_faults() -> None:
    """Remove the folders of faults that were undone by their switches long ago."""
    for folder in FAULTS_DIR.glob("*"):
        fired = read_optional_json(folder / FIRED_FILE)
        # ``complaints`` holds the errors of the undo commands, and ``at`` the Unix time at which the switch fired.
        if fired and not fired["complaints"] and time.time() - fired["at"] > FIRED_RETENTION_S:
            remove(folder)
