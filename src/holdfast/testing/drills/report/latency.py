"""Draw a drill's latency plot as SVG: the duration of each operation against its scheduled start."""

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from holdfast.cli.documents.markdown import table
from holdfast.cli.documents.svg_elements import path, text
from holdfast.common.grouping import group_by_key
from holdfast.testing.drills.record import DrillRecord, LatencyPoint
from holdfast.testing.drills.report.axes import LEFT, RIGHT, TimeScale, fault_bands, legend_icon, plot_svg, time_axis
from holdfast.testing.drills.report.outcomes import format_count, format_duration, format_offset

# The y coordinates of the top and bottom edges of the plot area.
TOP, BOTTOM = 10.0, 250.0
MAX_POINTS = 3000
_MIN_LATENCY_S = 0.001
# The table of latencies divides the drill into this many periods.
_SLICE_COUNT = 12
# Markers are drawn in this order, so that unsuccessful operations appear on top of successful ones.
OUTCOME_LABELS: Mapping[str, str] = {"ok": "acknowledged", "indeterminate": "indeterminate", "fail": "failed"}
# The SVG path data of each marker: a dot (a zero-length line with round caps), an open diamond and a cross.
_SHAPES: Mapping[str, str] = {"ok": "h0", "indeterminate": "m-4 0l4-4 4 4-4 4z", "fail": "m-3-3l6 6m0-6l-6 6"}

# The outcome of an operation, and the x and y coordinates at which it is drawn.
Marker = tuple[str, int, int]


@dataclass(frozen=True, slots=True)
class LatencyScale:
    """The logarithmic vertical scale, from ``10**low`` seconds at the bottom to ``10**high`` at the top."""

    low: int
    high: int

    def y(self, took_s: float) -> float:
        """Return the y coordinate of a latency."""
        share = (math.log10(max(took_s, 10.0**self.low)) - self.low) / (self.high - self.low)
        return BOTTOM - (BOTTOM - TOP) * min(share, 1.0)


def latency_plot(drill: DrillRecord, name: str, max_points: int) -> str:
    """Return the plot with at most ``max_points`` markers. ``name`` makes its ids unique on the page."""
    time_scale, scale = TimeScale(drill.length_s), scale_for(drill.points)
    all_markers = {
        (point.outcome, round(time_scale.x(point.at_s)), round(scale.y(point.took_s))) for point in drill.points
    }
    markers = thin_out(all_markers, max_points)
    body = (
        fault_bands(drill, time_scale, TOP, BOTTOM),
        *_draw_grid(scale),
        time_axis(time_scale, TOP, BOTTOM),
        *(_draw_markers(outcome, markers) for outcome in OUTCOME_LABELS),
    )
    description = f"{format_count(len(drill.points))} operations. The table below has the same data."
    return plot_svg(f"{name}-latency", f"Latency during {drill.title}", description, BOTTOM + 24, body)


def scale_for(points: Iterable[LatencyPoint]) -> LatencyScale:
    """Return a scale of whole powers of ten that covers all latencies, starting no lower than one millisecond."""
    exponents = [math.log10(max(point.took_s, _MIN_LATENCY_S)) for point in points]
    low = math.floor(min(exponents))
    return LatencyScale(low, max(math.ceil(max(exponents)), low + 1))


def _draw_grid(scale: LatencyScale) -> Iterator[str]:
    for exponent in range(scale.low, scale.high + 1):
        y = scale.y(10.0**exponent)
        label = f"{10**exponent:g} s" if exponent >= 0 else f"{10 ** (exponent + 3):g} ms"
        yield path(f"M{LEFT:g} {y:g}H{RIGHT:g}", "grid") + text(LEFT - 12, y + 4, label, "tick", "end")


def _draw_markers(outcome: str, markers: Iterable[Marker]) -> str:
    shapes = "".join(f"M{x} {y}{_SHAPES[outcome]}" for marker_outcome, x, y in markers if marker_outcome == outcome)
    return path(shapes, f"dot {outcome}") if shapes else ""


def thin_out(markers: Iterable[Marker], max_count: int) -> list[Marker]:
    """Return at most ``max_count`` of the markers.

    The plot is divided into a grid, and each cell keeps one marker of each outcome. The cells are enlarged until few
    enough markers remain. So only crowded areas lose markers, and the isolated markers that show an outage are kept.
    """
    remaining_markers, cell_px = sorted(markers), 1
    while len(remaining_markers) > max(max_count, len(OUTCOME_LABELS)):
        cell_px += 1
        marker_by_cell = {
            (outcome, x // cell_px, y // cell_px): (outcome, x, y) for outcome, x, y in remaining_markers
        }
        remaining_markers = list(marker_by_cell.values())
    return remaining_markers


def latency_table(drill: DrillRecord) -> str:
    """Return the plot's data as a Markdown table, with one row for each twelfth of the drill's duration."""
    slice_s = drill.length_s / _SLICE_COUNT or 1.0
    slices = group_by_key((min(int(point.at_s / slice_s), _SLICE_COUNT - 1), point) for point in drill.points)
    rows = []
    for index, points in sorted(slices.items()):
        period = f"{format_offset(index * slice_s)} to {format_offset((index + 1) * slice_s)}"
        counts, slowest_s = Counter(point.outcome for point in points), max(point.took_s for point in points)
        rows.append(
            (period, *(format_count(counts[outcome]) for outcome in OUTCOME_LABELS), format_duration(slowest_s))
        )
    return table(("when", *OUTCOME_LABELS.values(), "slowest"), rows, first_numeric=1)


def legend() -> list[tuple[str, str]]:
    """Return the icon and the label of each outcome."""
    return [
        (legend_icon(f"M0 0{_SHAPES[outcome]}", f"dot {outcome}"), label) for outcome, label in OUTCOME_LABELS.items()
    ]
