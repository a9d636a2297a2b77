"""A command that goes on when its operator is gone: a transient systemd unit, found again by the next request.

A server has one at a time, as whoever starts one has the lock; while it runs, only the same operation gets the lock
again (`hold`). Neither the command nor what is known of it outlives a restart of the machine.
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
# A failure is remembered until an operator has heard of it: who follows on the server may have lost theirs.
FORGET = ["systemctl", "reset-failed", UNIT]
FOLDER = Path("/run/holdfast-task")
# Who began it, with which words, and since when; and what it writes.
NOTE, OUTPUT = FOLDER / "note.json", FOLDER / "output"
AT_WORK = ("active", "activating", "deactivating", "reloading")
# What is no hurry gets what others leave over.
ASIDE = ("Nice=19", "CPUWeight=idle", "IOSchedulingClass=idle")
# So often it is said that it still runs; by that a lost operator is noticed, too.
PROGRESS_S = 5.0
# The time that systemd needs to see what the kernel says already.
SETTLED_S = 0.02
LAST_LINES = 12
# What people want to read while it runs is told within this time.
ALOUD_S = 1.0


def answer(request: Data) -> Data:
    """Start a command, unless there is none to start (``argv``), and follow the one that runs to its end.

    ``aloud``: every line that it writes is told. Returns its ``exit_code``, 124 when its time ran out, its ``last``
    line, if any, and its last ``words``.
    """
    if request["argv"]:
        start(request)
    return follow()


def at_work() -> Data:
    """Return who began the command that runs here, what it does and since when; nothing when there is none."""
    found: Data = json.loads(NOTE.read_text()) if NOTE.exists() and state()["ActiveState"] in AT_WORK else {}
    return found


def state() -> Data:
    """Return what systemd knows of the unit; one that ended well is forgotten, and looks as if it had never been."""
    return unit_facts([UNIT], "ActiveState,MainPID,Result,ExecMainStatus")[UNIT]


def start(request: Data) -> None:
    """Start a command as a unit. Raises Failed. What failed while nobody listened is told first."""
    if (last := state())["ActiveState"] == "failed":
        say(event="note", text=f"an interrupted run failed here: {ended(last)['words']}")
        must(FORGET)
    make_folder(FOLDER, 0o700, 0, 0)
    if not (owner := APPLY_LOCK.read_text()):
        raise Failed("nobody was heard here for half a minute, so this server has given the lock free: try again")
    note = json.loads(owner) | {"what": request["what"], "aloud": request.get("aloud", False)}
    replace(NOTE, json.dumps(note).encode(), 0o600)
    remove(OUTPUT)
    aside = ASIDE if request["aside"] else ()
    properties = (f"RuntimeMaxSec={request['timeout_s']:g}", f"StandardOutput=append:{OUTPUT}", *aside)
    options = [f"--unit={UNIT}", f"--description={request['what']}", *(f"--property={each}" for each in properties)]
    # A word of the command is what it is: $NAME in it is for the command's own shell.
    must(["systemd-run", "--quiet", "--expand-environment=no", *options, "--", *request["argv"]])


def follow() -> Data:
    """Wait for the end of the unit, telling what it writes, or now and then the last of it; return how it ended."""
    begun = said_s = time.monotonic()
    aloud, heard, again = NOTE.exists() and json.loads(NOTE.read_text()).get("aloud", False), 0, False
    while (now := state())["ActiveState"] in AT_WORK:
        wait_for_end(int(now["MainPID"]), ALOUD_S if aloud else PROGRESS_S)
        if aloud and (more := read_aloud(heard)) > heard:
            # Progress takes the place of progress, and of no line that was told.
            heard, again = more, False
        if time.monotonic() - said_s >= PROGRESS_S:
            said_s = time.monotonic()
            last = "so far" if aloud else "".join(written()[-1:])
            text = f"{said_s - begun:.0f} s  {last}".strip()
            say(event="progress", text=text, again=again, disk_bytes=disk_bytes_of([UNIT]))
            again = True
    if aloud:
        read_aloud(heard)
    return ended(now)


def read_aloud(heard: int) -> int:
    """Tell the whole lines that the command wrote after so many bytes; return how many there are now."""
    if not OUTPUT.exists():
        return heard
    with OUTPUT.open("rb") as file:
        file.seek(heard)
        new = file.read()
    whole = new[: new.rfind(b"\n") + 1]
    for line in whole.decode(errors="replace").splitlines():
        say(event="note", text="".join(sign for sign in line if sign.isprintable()))
    return heard + len(whole)


def wait_for_end(pid: int, timeout_s: float) -> None:
    """Wait until a process has ended, for so long at most."""
    try:
        process = os.pidfd_open(pid)
    except OSError:
        # It has ended, or has not begun.
        time.sleep(SETTLED_S)
        return
    try:
        select.select([process], [], [], timeout_s)
    finally:
        os.close(process)


def ended(last: Data) -> Data:
    """Return how the command ended, from the last state of its unit."""
    code = TIMED_OUT if last["Result"] == "timeout" else int(last["ExecMainStatus"])
    words = " / ".join(written()[-LAST_LINES:]) or "it wrote nothing"
    return {"exit_code": code, "last": written()[-1:], "words": f"exit code {code}: {words}"}


def written() -> list[str]:
    """Return the lines that the command wrote."""
    return OUTPUT.read_text(errors="replace").splitlines() if OUTPUT.exists() else []
