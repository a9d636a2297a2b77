"""Find out why requests to PostgreSQL are slow or blocked."""

import re
from collections.abc import Mapping, Sequence

from holdfast.core.contract.hooks.inspection import Observation
from holdfast.core.contract.probes import Answer
from holdfast.engines.database.inspection import DatabaseInspector
from holdfast.engines.database.statements import read_statements

# These wait events have the type LWLock, but mean that the session waits for WAL to be written.
_DISK_EVENTS = {"WALWrite", "WALInsert"}
_WAIT_DESCRIPTIONS = {
    "IO": "the disk",
    "Lock": "another session's lock",
    "Timeout": "a sleep that it requested",
}
REPLICATION_WAIT = "a replica to flush the commit"
# Matches the literals and comments in a statement, so that they can be redacted. The statement may be truncated. If
# it is unclear where a literal or comment ends, the match extends to the end of the statement. The group "name"
# matches a quoted identifier, which is not redacted.
LITERAL = re.compile(
    r"""(?P<name>"[^"]*")
    | '[^']*(?:(?<=\\)'.*|'|\Z)                      # a backslash escapes the quote in some strings only
    | (?<![\w$])(?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?:(?P=tag)|\Z)
    | /\*.*?(?:\*/|/\*.*|\Z) | --[^\n\r]*            # comments can be nested
    | (?<![\w$])\d[\w.]*""",
    re.DOTALL | re.VERBOSE,
)


def read_sessions(
    answer: Answer, host: str, host_names: Mapping[str, str], client_argv: Sequence[str]
) -> Observation:
    """Interpret the output of `templates/inspection.sql.j2`."""
    inspector = DatabaseInspector(
        engine="PostgreSQL",
        host=host,
        host_names=host_names,
        client_argv=tuple(client_argv),
        literal=LITERAL,
        describe_wait=describe_wait,
        replication_wait=REPLICATION_WAIT,
        named_lock_wait="Lock:advisory",
    )
    return inspector.read(answer)


def read_totals(answer: Answer, host: str) -> Observation:
    """Interpret the output of `templates/statements.sql.j2`."""
    return read_statements(answer, f"PostgreSQL on {host}", LITERAL, "pages")


def describe_wait(wait_event: str) -> str:
    """Return what a session with the wait event ``TYPE:NAME`` waits for; "" if the wait is of no interest."""
    event_type, _, event = wait_event.partition(":")
    if event == "SyncRep":
        return REPLICATION_WAIT
    return _WAIT_DESCRIPTIONS["IO"] if event in _DISK_EVENTS else _WAIT_DESCRIPTIONS.get(event_type, "")
