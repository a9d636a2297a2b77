"""Holding the lock of an operation on a server for as long as the operator's side is alive."""

import json
import os
import select
import sys
import syslog
from pathlib import Path
from typing import TextIO

from holdfast.host.ledger import APPLY_LOCK, read_ledger
from holdfast.host.locks import Busy, locked
from holdfast.runner.onhost.protocol import Data, say
from holdfast.runner.onhost.task import at_work

SILENCE_S = 30.0
# There while this host is being patched, which goes on without an operator.
PATCHING = Path("/run/holdfast-patch/turn")


def answer(request: Data) -> Data:
    """Take the lock and keep it until standard input ends or is silent for `SILENCE_S`; or say who holds it.

    A command that still runs for an interrupted operation keeps the lock for that one: ``left`` tells of it.
    """
    try:
        with locked(APPLY_LOCK, timeout_s=0) as file:
            return {"held": False, "by": _hold(file, request["owner"])}
    except Busy:
        return {"held": False, "by": APPLY_LOCK.read_text()}


def _hold(file: TextIO, owner: Data) -> str:
    """Keep the lock for an owner and return "", or return at once what stands in the way, as JSON."""
    if PATCHING.exists() and not owner["command"].startswith("patch"):
        return json.dumps({"patching": True})
    left = at_work()
    if left and left["command"] != owner["command"]:
        return json.dumps(left)
    file.truncate(0)
    file.write(json.dumps(owner))
    file.flush()
    _note(owner)
    say(event="answer", answer={"held": True, "by": "", "left": left, "version": read_ledger()["version"]})
    _wait_for_end()
    file.truncate(0)
    return ""


def _note(owner: Data) -> None:
    """Write into the journal who does what: whoever looks for a cause later sees it among the engines' lines."""
    syslog.openlog("holdfast")
    syslog.syslog(syslog.LOG_NOTICE, f"{owner['user']} on {owner['machine']} runs 'holdfast {owner['command']}'")


def _wait_for_end() -> None:
    # Unbuffered reads: select must see every heartbeat.
    while select.select([sys.stdin], [], [], SILENCE_S)[0]:
        if not os.read(sys.stdin.fileno(), 64):
            return
