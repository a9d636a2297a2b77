"""What sessions are busy with: many short looks, as the server itself keeps no history."""

import json
import re
from collections import Counter

from holdfast.model.activity import Activity, ActivityProbe, plain
from holdfast.model.component import Context
from holdfast.model.probes import Output

PAUSE_S = 0.1
# Clients come from an address and a port; the cluster's own sessions use the socket.
_LOOK = """SELECT JSON_ARRAY(LEFT(INFO, 1000), CONCAT_WS(' ', STATE, trx_state)) FROM information_schema.PROCESSLIST
LEFT JOIN information_schema.INNODB_TRX ON trx_mysql_thread_id = ID WHERE HOST LIKE '%:%' AND INFO IS NOT NULL;"""
_WAITS = {
    r"\block\b": "another session's lock",
    "certif|commit": "the other members and the disk",
    "user sleep": "a pause that it asked for itself",
}
# A text may be cut off before its closing quote.
_VALUE = re.compile(r"""(['"])(?:\\.?|\1\1|(?!\1).)*\1?|(?<![\w$])\d[\w.]*""", re.DOTALL)


def activity(_context: Context, seconds: float) -> ActivityProbe:
    """Look at all sessions of customers, ten times a second."""
    looks = max(1, round(seconds / PAUSE_S))
    ask = f"{_LOOK} DO SLEEP({PAUSE_S});" * looks
    argv = ("mariadb", "--batch", "--raw", "--skip-column-names", "--execute", ask)
    return ActivityProbe(argv, lambda output: read_activity(output, looks))


def read_activity(output: Output, looks: int) -> tuple[Activity, ...]:
    """Read the sessions that so many looks have seen, those that most were at first."""
    seen = [json.loads(line) for line in output.stdout.split("\n") if line.startswith("[")]
    found = Counter((plain(statement, _VALUE), _waits_for(state)) for statement, state in seen)
    return tuple(Activity(*what, number / looks) for what, number in found.most_common())


def _waits_for(state: str) -> str:
    return next((words for pattern, words in _WAITS.items() if re.search(pattern, state.lower())), "")
