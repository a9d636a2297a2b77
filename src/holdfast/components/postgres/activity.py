"""Measure what sessions are doing by frequent sampling, because the server keeps no history."""

import json
import re
from collections import Counter

from holdfast.components.postgres.names import own_names
from holdfast.model.activity import Activity, ActivityProbe, redact_statement
from holdfast.model.component import Context
from holdfast.model.probes import Output

SAMPLE_INTERVAL_S = 0.1
# The superuser's sessions are those of Patroni and Holdfast, and are excluded.
_SAMPLE_QUERY = """select json_build_object('type', wait_event_type, 'event', wait_event, \
'statement', left(query, 1000))
from pg_stat_activity where state = 'active' and backend_type = 'client backend' and usename <> 'postgres'"""
# These wait events have the type LWLock, but mean that the session waits for WAL to be written.
_DISK_EVENTS = {"WALWrite", "WALInsert"}
_WAIT_DESCRIPTIONS = {
    "IO": "the disk",
    "Lock": "another session's lock",
    "Timeout": "a sleep that it requested",
}
# Matches the strings and numbers in a statement. They are redacted, because they may be personal data.
_LITERAL = re.compile(r"'(?:[^']|'')*'|(?<![\w$])\d+(?:\.\d+)?")


def activity(context: Context, seconds: float) -> ActivityProbe:
    """Return a probe that samples all client sessions ten times a second, for ``seconds``."""
    sample_count = max(1, round(seconds / SAMPLE_INTERVAL_S))
    sample_arguments = ("-c", _SAMPLE_QUERY, "-c", f"select pg_sleep({SAMPLE_INTERVAL_S})")
    argv = own_names(context).psql_argv + sample_arguments * sample_count
    return ActivityProbe(argv, lambda output: read_activity(output, sample_count))


def read_activity(output: Output, sample_count: int) -> tuple[Activity, ...]:
    """Parse the samples into activities, the most frequent first."""
    sessions = [json.loads(line) for line in output.stdout.splitlines() if line.startswith("{")]
    counts = Counter(
        (redact_statement(session["statement"], _LITERAL), _describe_wait(session["type"], session["event"]))
        for session in sessions
    )
    return tuple(Activity(*key, count / sample_count) for key, count in counts.most_common())


def _describe_wait(event_type: str | None, event: str | None) -> str:
    """Return the words that complete the sentence "the session waits for …"; "" if the wait is of no interest."""
    if event == "SyncRep":
        return "a replica to flush the commit"
    return _WAIT_DESCRIPTIONS["IO"] if event in _DISK_EVENTS else _WAIT_DESCRIPTIONS.get(event_type or "", "")
