"""What the answers of its probes mean."""

import re

from holdfast.model.probes import Output, Reading, State

_SENDER = re.compile(r"^to (\S+)$", re.MULTILINE)
_DROPPED = re.compile(r"^dst\.http;.*;dropped;(\d+)$", re.MULTILINE)


def read_statistics(output: Output) -> Reading:
    """Read the statistics of every sender. Lines that a dead server does not take are no fault of this member."""
    if output.exit_code:
        return Reading(State.DOWN, reason=output.stderr.strip() or "no answer")
    _, *found = _SENDER.split(output.stdout)
    statistics = dict(zip(found[::2], found[1::2], strict=True))
    if not statistics or not all("SourceName;" in text for text in statistics.values()):
        raise ValueError(output.stdout[:200])
    dropped = {server: sum(map(int, _DROPPED.findall(text))) for server, text in statistics.items()}
    if lost := {server: number for server, number in dropped.items() if number}:
        reason = ", ".join(f"{number} lines were not taken by {server}" for server, number in lost.items())
        return Reading(State.DEGRADED, reason=reason, remedy="journalctl on that host still shows them")
    return Reading(State.OK)
