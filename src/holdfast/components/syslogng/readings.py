"""Interpret the output of the syslog-ng probe."""

import re

from holdfast.model.probes import Output, Reading, State

_SENDER = re.compile(r"^to (\S+)$", re.MULTILINE)
_DROPPED = re.compile(r"^dst\.http;.*;dropped;(\d+)$", re.MULTILINE)


def read_statistics(output: Output) -> Reading:
    """Read the statistics of every sender. Lines waiting for a dead server do not degrade this member."""
    if output.exit_code:
        return Reading(State.DOWN, reason=output.stderr.strip() or "no answer")
    _, *sections = _SENDER.split(output.stdout)
    statistics = dict(zip(sections[::2], sections[1::2], strict=True))
    if not statistics or not all("SourceName;" in text for text in statistics.values()):
        raise ValueError(output.stdout[:200])
    dropped_counts = {server: sum(map(int, _DROPPED.findall(text))) for server, text in statistics.items()}
    if lost_counts := {server: count for server, count in dropped_counts.items() if count}:
        reason = ", ".join(f"{count} lines were not accepted by {server}" for server, count in lost_counts.items())
        return Reading(State.DEGRADED, reason=reason, remedy="journalctl on that host still shows them")
    return Reading(State.OK)
