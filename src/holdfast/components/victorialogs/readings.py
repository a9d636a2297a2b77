"""Interpret the output of the log server's probe."""

import re

from holdfast.model.probes import Output, Reading, State

_METRIC = re.compile(r"^(vl_[a-z_]+)(?:\{[^}]*\})? ([0-9.e+-]+)$", re.MULTILINE)


def read_metrics(output: Output) -> Reading:
    """Read the server's metrics. A server with a nearly full disk becomes read-only."""
    if output.exit_code:
        return Reading(State.DOWN, reason=output.stderr.strip() or "no answer")
    metrics: dict[str, float] = {}
    for name, number in _METRIC.findall(output.stdout):
        metrics[name] = metrics.get(name, 0.0) + float(number)
    facts = {"lines": f"{metrics['vl_storage_rows']:.0f}", "bytes": f"{metrics['vl_data_size_bytes']:.0f}"}
    if metrics["vl_storage_is_read_only"]:
        reason = "accepts no more lines: its disk is nearly full; new lines wait on the hosts that wrote them"
        return Reading(State.DEGRADED, reason=reason, facts=facts, remedy="free space on its disk")
    return Reading(State.OK, facts=facts)
