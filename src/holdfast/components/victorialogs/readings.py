"""What the answers of its probes mean."""

import re

from holdfast.model.probes import Output, Reading, State

_METRIC = re.compile(r"^(vl_[a-z_]+)(?:\{[^}]*\})? ([0-9.e+-]+)$", re.MULTILINE)


def read_metrics(output: Output) -> Reading:
    """Read its own metrics. With little room left on its disk it takes no more lines."""
    if output.exit_code:
        return Reading(State.DOWN, reason=output.stderr.strip() or "no answer")
    metrics: dict[str, float] = {}
    for name, number in _METRIC.findall(output.stdout):
        metrics[name] = metrics.get(name, 0.0) + float(number)
    facts = {"lines": f"{metrics['vl_storage_rows']:.0f}", "bytes": f"{metrics['vl_data_size_bytes']:.0f}"}
    if metrics["vl_storage_is_read_only"]:
        why = "takes no more lines: its disk is nearly full; they wait on the hosts that wrote them"
        return Reading(State.DEGRADED, reason=why, facts=facts, remedy="make room on its disk")
    return Reading(State.OK, facts=facts)
