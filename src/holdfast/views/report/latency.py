"""Draw a drill's latency plot as SVG: each operation by its scheduled start and its duration."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from holdfast.drills.record import DrillRecord, LatencyPoint
from holdfast.model.grouping import group_by_key
from holdfast.views.report.axes import LEFT, RIGHT, TimeScale, fault_bands, plot_svg, time_axis
from holdfast.views.report.outcomes import format_count
from holdfast.views.svg_elements import tag, text, xml

TOP, BOTTOM = 10.0, 250.0
MAX_POINTS = 3000
_MIN_LATENCY_S = 0.001
_SLICE_COUNT = 12
# In drawing order, so that unsuccessful operations cover successful ones.
OUTCOMES: Mapping[str, str] = {"ok": "acknowledged", "indeterminate": "indeterminate", "fail": "failed"}
# Markers: a dot (a zero-length line with round caps), an open diamond and a cross.
_SHAPES: Mapping[str, str] = {"ok": "h0", "indeterminate": "m-4 0l4-4 4 4-4 4z", "fail": "m-3-3l6 6m0-6l-6 6"}


@dataclass(frozen=True, slots=True)
class Slice:
    """The operations scheduled in one time span of a drill: their count per outcome and their highest latency."""

    from_s: float
    to_s: float
    counts: Mapping[str, int]
    slowest_s: float


@dataclass(frozen=True, slots=True)
class LatencyScale:
    """The logarithmic vertical scale, from ``10**low`` seconds at the bottom to ``10**high`` at the top."""

    low: int
    high: int

    def y(self, took_s: float) -> float:
        """Return the y coordinate of a latency."""
        share = (math.log10(max(took_s, 10.0**self.low)) - self.low) / (self.high - self.low)
        return BOTTOM - (BOTTOM - TOP) * min(share, 1.0)


def latency_plot(drill: DrillRecord, name: str, max_points: int = MAX_POINTS) -> str:
    """Return the plot with at most ``max_points`` points, or "" if there are none. ``name`` makes its ids unique."""
    if not drill.points:
        return ""
    time_scale, scale = TimeScale(drill.length_s), scale_for(drill.points)
    points = downsample(drill.points, drill.length_s, max_points)
    body = (
        fault_bands(drill, time_scale, TOP, BOTTOM),
        *_draw_grid(scale),
        time_axis(time_scale, TOP, BOTTOM),
        *(_draw_points(outcome, points, time_scale, scale) for outcome in OUTCOMES),
    )
    sampling_note = (
        ""
        if len(points) == len(drill.points)
        else f", of which {format_count(len(points))} are drawn, including the extremes"
    )
    description = f"{format_count(len(drill.points))} operations{sampling_note}. The table below says the same."
    return plot_svg(f"{name}-latency", xml(f"Latency during {drill.title}"), xml(description), BOTTOM + 24, body)


def scale_for(points: Iterable[LatencyPoint]) -> LatencyScale:
    """Return a scale of whole powers of ten that covers all latencies, starting no lower than one millisecond."""
    slowest_s = max((point.took_s for point in points), default=1.0)
    fastest_s = min((point.took_s for point in points), default=_MIN_LATENCY_S)
    low = math.floor(math.log10(max(fastest_s, _MIN_LATENCY_S)))
    return LatencyScale(low, max(math.ceil(math.log10(max(slowest_s, _MIN_LATENCY_S))), low + 1))


def _draw_grid(scale: LatencyScale) -> Iterator[str]:
    for power in range(scale.low, scale.high + 1):
        y = scale.y(10.0**power)
        label = f"{10**power:g} s" if power >= 0 else f"{10 ** (power + 3):g} ms"
        yield tag("path", d=f"M{LEFT:g} {y:g}H{RIGHT:g}", class_="grid") + text(
            LEFT - 12, y + 4, label, "tick", "end"
        )


def _draw_points(outcome: str, points: Iterable[LatencyPoint], time_scale: TimeScale, scale: LatencyScale) -> str:
    # Round to pixels, and draw each position only once.
    pixels = {
        (round(time_scale.x(point.at_s)), round(scale.y(point.took_s)))
        for point in points
        if _has_outcome(point, outcome)
    }
    shapes = "".join(f"M{x} {y}{_SHAPES[outcome]}" for x, y in sorted(pixels))
    return tag("path", d=shapes, class_=f"dot {outcome}") if shapes else ""


def _has_outcome(point: LatencyPoint, outcome: str) -> bool:
    return (point.outcome if point.outcome in OUTCOMES else "indeterminate") == outcome


def downsample(points: Sequence[LatencyPoint], length_s: float, max_points: int) -> tuple[LatencyPoint, ...]:
    """Reduce the points to at most ``max_points``, sorted by time.

    Outages show in the extremes, so the fastest and slowest point of each outcome in each time span are kept.
    """
    if len(points) <= max_points:
        return tuple(points)
    span_count = max(max_points // (4 * len(OUTCOMES)), 1)
    groups: dict[tuple[int, str], list[LatencyPoint]] = {}
    for point in points:
        span_index = int(min(max(point.at_s / length_s, 0), 1) * (span_count - 1)) if length_s > 0 else 0
        groups.setdefault((span_index, point.outcome if point.outcome in OUTCOMES else ""), []).append(point)
    extremes = {
        extreme for group in groups.values() for extreme in (min(group, key=_latency_s), max(group, key=_latency_s))
    }
    other_points = [point for point in points if point not in extremes]
    spare_count = max(max_points - len(extremes), 0)
    step = math.ceil(len(other_points) / spare_count) if spare_count else len(other_points) + 1
    return tuple(sorted([*extremes, *other_points[::step]], key=lambda point: point.at_s)[:max_points])


def _latency_s(point: LatencyPoint) -> float:
    return point.took_s


def time_slices(drill: DrillRecord) -> tuple[Slice, ...]:
    """Summarize the operations in twelve equal time spans, as a numeric version of the plot."""
    width_s = drill.length_s / _SLICE_COUNT if drill.length_s > 0 else 1.0
    groups = group_by_key((min(max(int(point.at_s / width_s), 0), _SLICE_COUNT - 1), point) for point in drill.points)
    return tuple(_make_slice(index, width_s, groups[index]) for index in sorted(groups))


def _make_slice(index: int, width_s: float, points: Sequence[LatencyPoint]) -> Slice:
    counts = {outcome: sum(_has_outcome(point, outcome) for point in points) for outcome in OUTCOMES}
    return Slice(index * width_s, (index + 1) * width_s, counts, max(map(_latency_s, points)))


def legend() -> Iterator[tuple[str, str]]:
    """Yield the SVG marker and the label of each outcome."""
    for outcome, label in OUTCOMES.items():
        shape = tag("path", d=f"M0 0{_SHAPES[outcome]}", class_=f"dot {outcome}")
        yield tag("svg", shape, viewBox="-7 -7 14 14", width=14, height=14, aria_hidden="true", class_="key"), label
