"""Interpret the answer of the syslog-ng probe."""

import re

from holdfast.core.contract.probes import Answer, Output, Reading, State

_DROPPED = re.compile(r"^dst\.http;.*;dropped;(\d+)$", re.MULTILINE)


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
