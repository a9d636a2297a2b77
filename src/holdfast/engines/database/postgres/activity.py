"""Measure what sessions are doing by frequent sampling, because the server keeps no history."""

import json
from collections import Counter

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.activity import Activity, ActivityProbe, redact_statement
from holdfast.core.contract.probes import Output
from holdfast.engines.database.postgres.inspection import LITERAL, describe_wait
from holdfast.engines.database.postgres.names import own_names

SAMPLE_INTERVAL_S = 0.1
# The superuser's sessions are those of Patroni and Holdfast, and are excluded.
_SAMPLE_QUERY = """select json_build_object('type', wait_event_type, 'event', wait_event, \
'statement', left(query, 1000))
from pg_stat_activity where state = 'active' and backend_type = 'client backend' and usename <> 'postgres'"""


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
        (redact_statement(session["statement"], LITERAL), describe_wait(f"{session['type']}:{session['event']}"))
        for session in sessions
    )
    return tuple(
        Activity(statement, waits_for, sessions=count / sample_count)
        for (statement, waits_for), count in counts.most_common()
    )
