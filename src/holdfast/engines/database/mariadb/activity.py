"""Sample the activity of database sessions. The server keeps no history of it."""

import json
from collections import Counter

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.activity import Activity, ActivityProbe, redact_statement
from holdfast.core.contract.probes import Output
from holdfast.engines.database.mariadb.inspection import LITERAL, describe_wait
from holdfast.engines.database.mariadb.names import own_names

SAMPLE_INTERVAL_S = 0.1
# The condition on HOST selects clients, which connect from ADDRESS:PORT. Holdfast's own sessions use the Unix socket.
_SAMPLE_QUERY = """SELECT JSON_ARRAY(LEFT(INFO, 1000), CONCAT_WS(' ', STATE, trx_state)) \
FROM information_schema.PROCESSLIST
LEFT JOIN information_schema.INNODB_TRX ON trx_mysql_thread_id = ID WHERE HOST LIKE '%:%' AND INFO IS NOT NULL;"""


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
