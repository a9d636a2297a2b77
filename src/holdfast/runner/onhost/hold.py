"""Hold the lock of an operation on a server for as long as the operator's side sends heartbeats."""

import json
import os
import select
import sys
import syslog
from pathlib import Path
from typing import TextIO

from holdfast.host.ledger import APPLY_LOCK, read_ledger
from holdfast.host.locks import LockBusyError, hold_lock
from holdfast.runner.onhost.protocol import Data, emit_event
from holdfast.runner.onhost.task import current_task

HEARTBEAT_TIMEOUT_S = 30.0
# Exists while this host is being patched, which continues without an operator.
PATCHING_MARKER = Path("/run/holdfast-patch/turn")


def answer(request: Data) -> Data:
    """Hold the lock until stdin ends or is silent for `HEARTBEAT_TIMEOUT_S`; if it is taken, return its ``holder``.

    While the task of an interrupted operation is still running, only the same command may take the lock. The answer
    then describes that task in ``running_task``.
    """
    try:
        with hold_lock(APPLY_LOCK, timeout_s=0) as file:
            return {"held": False, "holder": _hold(file, request["owner"])}
    except LockBusyError:
        return {"held": False, "holder": APPLY_LOCK.read_text()}


def _hold(file: TextIO, owner: Data) -> str:
    """Hold the lock for an owner, and return "" when done.

    If patching or another command's task is in progress, return a JSON description of that at once instead.
    """
    if PATCHING_MARKER.exists() and not owner["command"].startswith("patch"):
        return json.dumps({"patching": True})
    running_task = current_task()
    if running_task and running_task["command"] != owner["command"]:
        return json.dumps(running_task)
    file.truncate(0)
    file.write(json.dumps(owner))
    file.flush()
    _log_owner(owner)
    emit_event(
        event="answer",
        answer={"held": True, "holder": "", "running_task": running_task, "version": read_ledger()["version"]},
    )
    _wait_for_end()
    file.truncate(0)
    return ""


def _log_owner(owner: Data) -> None:
    """Log the operator and the command to the journal, so that a diagnosis finds them among the engines' lines."""
    syslog.openlog("holdfast")
    syslog.syslog(syslog.LOG_NOTICE, f"{owner['user']} on {owner['machine']} runs 'holdfast {owner['command']}'")


def _wait_for_end() -> None:
    # Unbuffered reads: select must see every heartbeat.
    while select.select([sys.stdin], [], [], HEARTBEAT_TIMEOUT_S)[0]:
        if not os.read(sys.stdin.fileno(), 64):
            return
