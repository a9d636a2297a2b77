"""Interpret the answer of the syslog-ng probe."""

import re

from holdfast.core.contract.probes import Answer, Output, Reading, State
from holdfast.core.contract.warnings import Code

_DROPPED = re.compile(r"^dst\.http;.*;dropped;(\d+)$", re.MULTILINE)
_COUNTER = re.compile(r"^dst\..*;(queued|dropped);(\d+)$", re.MULTILINE)
_ERROR = re.compile(r"(?:error|status_code)='(.*?)'(?:,|$)", re.MULTILINE)
# A forwarder reads this many lines ahead in the journal. If so many wait, it does not keep up.
BACKLOG_LINES = 2000


def read_statistics(answer: Answer) -> Reading:
    """Report whether any log lines were dropped. Lines that are only queued for a dead server are not a problem.

    For each log server, ``answer`` has the output of `syslog-ng-ctl stats` under the key "to SERVER".
    """
    outputs = {key.removeprefix("to "): Output(**result) for key, result in answer.items() if key.startswith("to ")}
    if failures := [output.stderr.strip() for output in outputs.values() if output.exit_code]:
        return Reading(State.DOWN, reason=failures[0] or "no answer")
    # Valid statistics have a header line that starts with "SourceName;".
    if not outputs or not all("SourceName;" in output.stdout for output in outputs.values()):
        raise ValueError("no statistics")
    dropped_counts = {server: sum(map(int, _DROPPED.findall(output.stdout))) for server, output in outputs.items()}
    if nonzero_counts := {server: count for server, count in dropped_counts.items() if count}:
        reason = ", ".join(f"{count} lines were not accepted by {server}" for server, count in nonzero_counts.items())
        return Reading(
            State.DEGRADED, reason=reason, remedy="journalctl on the sending host still shows the lost lines"
        )
    return Reading(State.OK)


def read_forwarder(answer: Answer) -> Reading:
    """Warn if an outside service does not take the lines. The member stays healthy, so that `apply` goes on.

    ``answer`` has the output of `syslog-ng-ctl stats` under "to NAME", and the last recent error under "journal".
    """
    (key,) = (key for key in answer if key.startswith("to "))
    statistics = Output(**answer[key])
    if statistics.exit_code:
        return Reading(State.DOWN, reason=statistics.stderr.strip() or "no answer")
    counters = _COUNTER.findall(statistics.stdout)
    if not counters:
        raise ValueError("no statistics")
    queued, dropped = (sum(int(count) for name, count in counters if name == kind) for kind in ("queued", "dropped"))
    error = _ERROR.search(answer["journal"]["stdout"])
    if queued < BACKLOG_LINES and not (error and (queued or dropped)):
        return Reading(State.OK)
    problem = f"fails with {error[1]}" if error else "is too slow"
    losses = f", and {dropped} were refused for good" if dropped else ""
    text = f"forwarding {key} {problem}: at least {queued} log lines wait{losses}"
    return Reading(State.OK, warnings={Code.EXPORT_FAILING: text})
