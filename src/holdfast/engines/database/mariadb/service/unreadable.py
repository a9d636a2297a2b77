"""Decide whether data that the server cannot open may be replaced automatically by a state transfer.

The server's messages are no evidence, because an application can plant text in them. The evidence is an experiment:
with the same options, the server fails on this data again, and succeeds on an empty database.
"""

import signal
from collections.abc import Callable
from pathlib import Path

from holdfast.host import commands, files
from holdfast.host.errors import HostError

from .datadir import check_space, clear
from .facts import COPIES, DATA, GaleraFacts, read_membership_record
from .peers import fetch_states

# Holds the `MembershipRecord.synced_view_id` of the time of the last automatic rebuild.
REBUILT_FILE = COPIES / "rebuilt"
EMPTY_DATABASE = COPIES / "empty"
# The server exits with 1 if it refuses the data, and aborts or crashes if it stumbles over it. Any other end, such as
# a timeout or a kill for lack of memory, came from outside.
_OWN_FAILURES = (1, -signal.SIGABRT, -signal.SIGSEGV)


def has_two_sound_members(facts: GaleraFacts) -> bool:
    """Return whether two other members serve the same cluster, and know of no damage or trouble."""
    others = fetch_states(facts, facts.other_members).values()
    clusters = [state.cluster for state in others if state.role and not (state.damage or state.trouble)]
    return len(clusters) >= 2 and len(set(clusters)) == 1


def is_in_use(data_dir: Path) -> bool:
    """Return whether a process, such as a server that was started by hand, has locked the data. Raises OSError."""
    locks = Path("/proc/locks").read_text()
    paths = (data_dir / "ibdata1", data_dir / "aria_log_control")
    return any(f":{path.stat().st_ino} " in locks for path in paths if path.exists())


def quarantine_unreadable_data(
    facts: GaleraFacts, open_data: Callable[[Path], commands.Result], install: Callable[[Path], object]
) -> None:
    """Move the data to the quarantine. Raises HostError with the reason if that is not clearly right, or OSError.

    ``open_data`` runs the server on a data directory, and ``install`` makes an empty database in one.
    """
    synced_view_id = read_membership_record(facts).synced_view_id
    # One bad copy after another would push the member's own data out of the quarantine.
    if REBUILT_FILE.exists() and REBUILT_FILE.read_text() == synced_view_id:
        raise HostError("its last new copy has never worked either")
    _require_safe_replacement(facts)
    if open_data(DATA).exit_code not in _OWN_FAILURES:
        raise HostError("the failure did not recur")
    files.remove(EMPTY_DATABASE)
    try:
        files.make_folder(EMPTY_DATABASE, 0o700)
        install(EMPTY_DATABASE)
        if not open_data(EMPTY_DATABASE).ok:
            raise HostError("the server fails on an empty database too")
    finally:
        files.remove(EMPTY_DATABASE)
    # Check again: the experiment can take minutes.
    _require_safe_replacement(facts)
    clear(DATA)
    files.replace(REBUILT_FILE, synced_view_id)


def _require_safe_replacement(facts: GaleraFacts) -> None:
    if not has_two_sound_members(facts):
        raise HostError("fewer than two other members have sound data")
    if is_in_use(DATA):
        raise HostError("another process uses it")
    if refusal := check_space(DATA):
        raise HostError(f"it could not be kept: {refusal}")
