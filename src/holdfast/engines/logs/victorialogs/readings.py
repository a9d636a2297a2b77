"""Interpret the answer of the log server's probe."""

import re

from holdfast.core.contract.probes import Answer, Reading, State

_METRIC = re.compile(r"^(vl_[a-z_]+)(?:\{[^}]*\})? ([0-9.e+-]+)$", re.MULTILINE)


def read_metrics(answer: Answer) -> Reading:
    """Read the server's metrics. A server with a nearly full disk becomes read-only."""
    if "error" in answer or answer["status"] != 200:
        return Reading(State.DOWN, reason=answer.get("error") or f"answers with HTTP status {answer['status']}")
    metrics: dict[str, float] = {}
    for name, number in _METRIC.findall(answer["body"]):
        metrics[name] = metrics.get(name, 0.0) + float(number)
    facts = {"lines": f"{metrics['vl_storage_rows']:.0f}", "bytes": f"{metrics['vl_data_size_bytes']:.0f}"}
    if metrics["vl_storage_is_read_only"]:
        reason = "accepts no more log lines: its disk is nearly full; new lines wait on the hosts that wrote them"
        return Reading(State.DEGRADED, reason=reason, facts=facts, remedy="free up space on its disk")
    return Reading(State.OK, facts=facts)
