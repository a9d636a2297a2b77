"""What sessions are busy with: many short looks, as the server itself keeps no history."""

import json
import re
from collections import Counter

from holdfast.components.postgres.names import AS_POSTGRES, own_names
from holdfast.model.activity import Activity, ActivityProbe, plain
from holdfast.model.component import Context
from holdfast.model.probes import Output

PAUSE_S = 0.1
# The superuser's sessions are those of the cluster itself.
_LOOK = """select json_build_object('type', wait_event_type, 'event', wait_event, 'statement', left(query, 1000))
from pg_stat_activity where state = 'active' and backend_type = 'client backend' and usename <> 'postgres'"""
_DISK = {"WALWrite", "WALInsert"}
_WAITS = {"IO": "the disk", "Lock": "another session's lock", "Timeout": "a pause that it asked for itself"}
_VALUE = re.compile(r"'(?:[^']|'')*'|(?<![\w$])\d+(?:\.\d+)?")


def activity(context: Context, seconds: float) -> ActivityProbe:
    """Look at all sessions of customers, ten times a second."""
    names, looks = own_names(context), max(1, round(seconds / PAUSE_S))
    ask = ("-c", _LOOK, "-c", f"select pg_sleep({PAUSE_S})")
    argv = (*AS_POSTGRES, f"{names.programs}/psql", "-XqAt", "-d", names.conninfo(), *(ask * looks))
    return ActivityProbe(argv, lambda output: read_activity(output, looks))


def read_activity(output: Output, looks: int) -> tuple[Activity, ...]:
    """Read the sessions that so many looks have seen, those that most were at first."""
    seen = [json.loads(line) for line in output.stdout.splitlines() if line.startswith("{")]
    found = Counter((plain(each["statement"], _VALUE), _waits_for(each["type"], each["event"])) for each in seen)
    return tuple(Activity(*what, number / looks) for what, number in found.most_common())


def _waits_for(kind: str | None, event: str | None) -> str:
    if event == "SyncRep":
        return "a replica to have it on its disk"
    return _WAITS["IO"] if event in _DISK else _WAITS.get(kind or "", "")
