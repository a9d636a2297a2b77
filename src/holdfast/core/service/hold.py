"""Hold a server's lock for an operation, for as long as the operator's computer sends heartbeats."""

import json
import os
import select
import sys
import syslog
from pathlib import Path
from typing import TextIO

from holdfast.core.service.protocol import Data, emit_event
from holdfast.core.service.requests import HoldRequest
from holdfast.core.service.task import current_task
from holdfast.host.ledger import APPLY_LOCK, read_ledger
from holdfast.host.locks import LockBusyError, hold_lock

HEARTBEAT_TIMEOUT_S = 30.0
# This file exists while the host is being patched. Patching continues even if the operator disconnects.
PATCHING_MARKER = Path("/run/holdfast-patch/turn")


def answer(request: HoldRequest) -> Data:
    """Take the lock for the request's ``owner``, and hold it until the heartbeats on standard input stop.

    As soon as the lock is held, an early answer is sent in which ``held`` is true. The return value always has
    ``held`` false. If the lock was not available, its ``holder`` describes, as JSON, who is using the server.

    A task is a step that continues without the operator, so an interrupted command may have left one running. Until
    that task ends, only the same command may take the lock. Its early answer has the task in ``running_task``.
    """
    try:
        with hold_lock(APPLY_LOCK, timeout_s=0) as file:
            return {"held": False, "holder": _hold(file, request["owner"])}
    except LockBusyError:
        return {"held": False, "holder": APPLY_LOCK.read_text()}


def _hold(file: TextIO, owner: Data) -> str:
    """Write the owner into the locked file and wait until the heartbeats stop; then return "".

    If the host is being patched or runs the task of another command, return a JSON description of that work at once.
    """
    if PATCHING_MARKER.exists() and not owner["command"].startswith("patch"):
        return json.dumps({"patching": True})
    running_task = current_task()
    if running_task and running_task["command"] != owner["command"]:
        return json.dumps(running_task)
    file.truncate(0)
    file.write(json.dumps(owner))
    file.flush()
    # `holdfast diagnose` looks for this line in the journal.
    syslog.openlog("holdfast")
    syslog.syslog(syslog.LOG_NOTICE, f"{owner['user']} on {owner['machine']} runs 'holdfast {owner['command']}'")
    ledger = read_ledger()
    written_by = {"version": ledger["version"], "format": ledger.get("format")}
    emit_event(event="answer", answer={"held": True, "holder": "", "running_task": running_task, **written_by})
    _wait_while_heartbeats_arrive()
    file.truncate(0)
    return ""


def _wait_while_heartbeats_arrive() -> None:
    # Read without buffering, because select does not see data that is already in Python's buffer.
    while select.select([sys.stdin], [], [], HEARTBEAT_TIMEOUT_S)[0]:
        if not os.read(sys.stdin.fileno(), 64):
            return
