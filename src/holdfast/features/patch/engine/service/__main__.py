"""patch VERB: list and install this host's updates. Requests and answers are JSON.

Called from the operator's computer:
    order           print the patch request that is being carried out
    installed       print the installed packages and the running kernel
    holes           store a list of known vulnerabilities
    pending         print the pending updates
    begin           start patching
    follow OFFSET   print the patch log, and then the result

Called by systemd:
    look            record the pending updates for `holdfast status`
    schedule        start a scheduled patching
    work            carry out the saved patch request
    check-releases  keep an application stopped if its release is outdated
    answer          accept another host's query, without privileges, and forward it to `look-up`
    look-up         answer a forwarded query, as root
"""

import json
import os
import socket
import sys
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from holdfast.common.stored_keys import stored_keys
from holdfast.features.patch.types import PatchOrder, PendingUpdates
from holdfast.host import commands, records
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls

from . import apt, queries
from .patch_steps import run_request
from .pending import find_pending
from .release_check import check_releases
from .state import (
    COMMAND_TIMEOUT_S,
    LOG_FILE,
    SETTINGS_FOLDER,
    Outcome,
    PatcherSettings,
    SavedRequest,
    last_turn,
    load_state,
    remove_state,
    save_state,
)

UNIT = "holdfast-patch.service"


@stored_keys(all_updates="all", is_rollback="back")
class Selection(NamedTuple):
    """The updates to list. By default, these are the security updates.

    - ``names``: list the updates of these packages instead.
    - ``all_updates``: list all updates.
    - ``is_rollback``: list no updates, but only this host's last patching, which a rollback would undo.
    """

    names: Sequence[str] = ()
    all_updates: bool = False
    is_rollback: bool = False


def begin(request: PatchOrder) -> None:
    """Save a patch request and start the unit that carries it out. Raises HostError."""
    _refuse_if_patching()
    # The previous request's unit may still be exiting, and then "start" would do nothing.
    commands.output(("systemctl", "stop", UNIT), COMMAND_TIMEOUT_S)
    LOG_FILE.write_text("")
    remove_state("result")
    save_state("order", SavedRequest(request, time.time()))
    commands.output(("systemctl", "start", UNIT), COMMAND_TIMEOUT_S)


def _refuse_if_patching() -> None:
    if load_state(SavedRequest, "order"):
        raise HostError("this host is being patched already; run holdfast host patch to follow the progress")


def follow(offset: int) -> None:
    """Print the lines of the patch log as they appear, and then the result. Skip the first ``offset`` lines."""
    # Start the unit again if it was stopped. Without a saved request it does nothing.
    commands.systemctl("start", "--no-block", UNIT)
    # No timeout here, because every step of the patching has its own.
    for _ in polls(FOREVER, interval_s=1.0):
        is_finished = not load_state(SavedRequest, "order")
        for line in LOG_FILE.read_text(errors="replace").split("\n")[offset:-1]:
            offset += 1
            _print_json({"text": line})
        if is_finished:
            _print_json(load_state(Outcome, "result") or {})
            return
        if commands.systemctl("is-failed", UNIT).stdout.strip() == "failed":
            _print_json({"failure": "its patch program has crashed", "remedy": f"See journalctl -u {UNIT} there"})
            return
        # Print an empty message as a heartbeat. If the operator has disconnected, the write fails and this program
        # exits.
        _print_json({})


def _find_pending(selection: Selection) -> PendingUpdates:
    _refuse_if_patching()
    if selection.is_rollback:
        return PendingUpdates(last_turn=last_turn())
    os.nice(10)
    return find_pending(selection.names, selection.all_updates)


def _begin_scheduled() -> None:
    if last_turn().unfinished:
        raise HostError("the last patch of this host is unfinished and needs an operator")
    begin(PatchOrder(time.strftime("%Y-%m-%d", time.gmtime()), scheduled=True))


def _run_saved_request() -> None:
    is_first_attempt = True
    while saved_request := load_state(SavedRequest, "order"):
        run_request(_read_settings(), saved_request, is_first_attempt)
        is_first_attempt = False


def _read_settings() -> PatcherSettings:
    return records.read(PatcherSettings, SETTINGS_FOLDER / "facts.json")


def _print_json(record: object) -> None:
    print(records.to_json(record), flush=True)


def main(verb: str = "", offset: str = "0") -> None:
    """Run a verb. ``offset`` is the argument of ``follow``. Raises HostError."""
    os.environ.update(apt.ENVIRONMENT)
    verbs: dict[str, Callable[[], object]] = {
        "order": lambda: _print_json(load_state(SavedRequest, "order") or {}),
        "installed": lambda: _print_json({"packages": apt.list_installed(), "kernel": os.uname().release}),
        "holes": lambda: save_state("holes", json.load(sys.stdin)),
        "pending": lambda: _print_json(_find_pending(records.parse(Selection, sys.stdin.read()))),
        "begin": lambda: begin(records.parse(PatchOrder, sys.stdin.read())),
        "follow": lambda: follow(int(offset)),
        "look": lambda: _find_pending(Selection()),
        "schedule": _begin_scheduled,
        "work": _run_saved_request,
        "check-releases": lambda: check_releases(_read_settings()),
        "answer": lambda: queries.serve(_read_settings()),
        "look-up": lambda: queries.answer_forwarded(_read_settings(), socket.socket(fileno=0)),
    }
    if verb not in verbs:
        raise HostError(__doc__)
    verbs[verb]()


if __name__ == "__main__":
    main(*sys.argv[1:])
