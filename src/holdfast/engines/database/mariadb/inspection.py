"""Find out why requests to MariaDB are slow or blocked."""

import re
from collections.abc import Mapping, Sequence

from holdfast.core.contract.hooks.inspection import Observation
from holdfast.core.contract.probes import Answer
from holdfast.engines.database.inspection import DatabaseInspector
from holdfast.engines.database.statements import read_statements

REPLICATION_WAIT = "the other members and the disk"
# Maps a pattern in a session's state to the thing that the session is waiting for.
_WAITS = {
    r"\block\b": "another session's lock",
    r"certif|commit|flow control|\btoi\b|isolation|replicat": REPLICATION_WAIT,
    "user sleep": "its own call of SLEEP()",
}
# Matches the values and comments to redact from a statement, which may be truncated. If it is unclear where a value
# or comment ends, the match extends to the end of the statement. The group "name" is an identifier, which is kept.
LITERAL = re.compile(
    r"""(?P<name>`[^`]*`)
    | '[^']*(?:(?<=\\)'.*|'|\Z) | "[^"]*(?:(?<=\\)".*|"|\Z)  # sql_mode decides whether a backslash escapes a quote
    | /\*M?!.* | /\*.*?(?:\*/|\Z) | (?:\#|--(?=\s))[^\n]*     # an executable comment may have */ in a string
    | (?<![\w$])\d[\w.]*""",
    re.DOTALL | re.VERBOSE,
)


def read_sessions(
    answer: Answer, host: str, host_names: Mapping[str, str], client_argv: Sequence[str]
) -> Observation:
    """Interpret the output of `templates/inspection.sql.j2`."""
    inspector = DatabaseInspector(
        engine="MariaDB",
        host=host,
        host_names=host_names,
        client_argv=tuple(client_argv),
        literal=LITERAL,
        describe_wait=describe_wait,
        replication_wait=REPLICATION_WAIT,
        named_lock_wait="User lock",
    )
    return inspector.read(answer)


def read_totals(answer: Answer, host: str) -> Observation:
    """Interpret the output of `templates/statements.sql.j2`."""
    return read_statements(answer, f"MariaDB on {host}", LITERAL, "rows")


def describe_wait(state: str) -> str:
    """Describe the wait that a session's ``state`` indicates; return "" if the state matches none of `_WAITS`."""
    return next((description for pattern, description in _WAITS.items() if re.search(pattern, state.lower())), "")
