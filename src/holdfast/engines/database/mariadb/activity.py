"""Sample the activity of database sessions. The server keeps no history of it."""

import json
import re
from collections import Counter

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.activity import Activity, ActivityProbe, redact_statement
from holdfast.core.contract.probes import Output
from holdfast.engines.database.mariadb.names import own_names

SAMPLE_INTERVAL_S = 0.1
# The condition on HOST selects clients, which connect from ADDRESS:PORT. Holdfast's own sessions use the Unix socket.
_SAMPLE_QUERY = """SELECT JSON_ARRAY(LEFT(INFO, 1000), CONCAT_WS(' ', STATE, trx_state)) \
FROM information_schema.PROCESSLIST
LEFT JOIN information_schema.INNODB_TRX ON trx_mysql_thread_id = ID WHERE HOST LIKE '%:%' AND INFO IS NOT NULL;"""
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


def activity(context: Context, seconds: float) -> ActivityProbe:
    """Return a probe that samples all client sessions ten times a second."""
    sample_count = max(1, round(seconds / SAMPLE_INTERVAL_S))
    script = f"{_SAMPLE_QUERY} DO SLEEP({SAMPLE_INTERVAL_S});" * sample_count
    argv = own_names(context).client_argv("mariadb", "--batch", "--raw", "--skip-column-names", "--execute", script)
    return ActivityProbe(argv, lambda output: read_activity(output, sample_count))


def read_activity(output: Output, sample_count: int) -> tuple[Activity, ...]:
    """Return the average number of sessions for each statement and wait, the most frequent first."""
    sessions = [json.loads(line) for line in output.stdout.split("\n") if line.startswith("[")]
    counts = Counter((redact_statement(statement, LITERAL), describe_wait(state)) for statement, state in sessions)
    return tuple(Activity(statement, wait, count / sample_count) for (statement, wait), count in counts.most_common())


def describe_wait(state: str) -> str:
    """Describe the wait that a session's ``state`` indicates; return "" if the state matches none of `_WAITS`."""
    return next((description for pattern, description in _WAITS.items() if re.search(pattern, state.lower())), "")
