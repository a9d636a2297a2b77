"""What the answers of its probes mean."""

import re

from holdfast.model.probes import Output, Reading, State

_FIGURE = re.compile(r"^(vl_[a-z_]+)(?:\{[^}]*\})? ([0-9.e+-]+)$", re.MULTILINE)


def read_metrics(output: Output) -> Reading:
    """Read its own figures. With little room left on its disk it takes no more lines."""
    if output.exit_code:
        return Reading(State.DOWN, reason=output.stderr.strip() or "no answer")
    figures: dict[str, float] = {}
    for name, number in _FIGURE.findall(output.stdout):
        figures[name] = figures.get(name, 0.0) + float(number)
    facts = {"lines": f"{figures['vl_storage_rows']:.0f}", "bytes": f"{figures['vl_data_size_bytes']:.0f}"}
    if figures["vl_storage_is_read_only"]:
        why = "takes no more lines: its disk is nearly full; they wait on the hosts that wrote them"
        return Reading(State.DEGRADED, reason=why, facts=facts, remedy="make room on its disk")
    return Reading(State.OK, facts=facts)
