"""The timeline of a drill as SVG: faults, a lane for each client path with its gaps, and observed events."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from statistics import median

from holdfast.drills.record import DrillRecord, InjectedFault, Moment, PathStatistics
from holdfast.drills.statistics import Gap
from holdfast.views.picture_layout import Box
from holdfast.views.report.axes import LEFT, RIGHT, TimeScale, fault_bands, plot_svg, time_axis
from holdfast.views.report.outcomes import describe_moment, format_duration, format_offset, moments_of_kind
from holdfast.views.svg_elements import group, path, rect, tag, text, truncate, xml
from holdfast.views.text import format_list

_LANE_HEIGHT, _ROW_HEIGHT = 30.0, 19.0
_CHAR_WIDTH = 5.9  # mean width of a character in a label, in px
_MAX_ROWS = 6
# Shorter gaps would be too small to see, so they are not drawn.
_MIN_GAP_S = 1.0

# Symbols of 10 px, centred on the origin. The shape alone identifies the kind.
MARKS: Mapping[str, str] = {
    "role": "M0-5.2L5.2 0L0 5.2L-5.2 0z",
    "milestone": "M-3.6-5L5 0L-3.6 5z",
    "alarm": "M-4.5 0a4.5 4.5 0 1 0 9 0a4.5 4.5 0 1 0-9 0z",
    "violation": "M-5-3L-3-5L0-2L3-5L5-3L2 0L5 3L3 5L0 2L-3 5L-5 3L-2 0z",
    "maintenance": "M-4.2-4.2h8.4v8.4h-8.4z",
}
LANES: Mapping[str, str] = {
    "maintenance": "maintenance",
    "violation": "violations",
    "role": "roles",
    "milestone": "failover",
    "alarm": "alarms",
}


@dataclass(frozen=True, slots=True)
class PlacedMoment:
    """An event of the drill (a `Moment`), with its position in a lane of the timeline.

    ``label`` is empty if there is no room for it. With ``label_on_left``, it is drawn to the left of the event's
    mark.
    """

    moment: Moment
    row: int
    label: str
    label_on_left: bool = False


def draw_timeline(drill: DrillRecord, name: str) -> str:
    """Return the timeline; ``name`` makes its ids unique on the page."""
    time_scale = TimeScale(drill.length_s)
    body: list[str] = []
    y = 8.0
    for fault in drill.faults:
        body.append(_draw_fault(fault, time_scale, y))
        y += 22
    body.append(_draw_label("faults", 8, y - 8) if drill.faults else "")
    for statistics in drill.paths:
        body.append(_draw_lane(drill, statistics, time_scale, y + 6))
        y += _LANE_HEIGHT
    y += 8
    for kind in LANES:
        placements = place_moments(moments_of_kind(drill, kind), time_scale)
        if placements:
            body += [_draw_separator(y), *_draw_moments(kind, placements, time_scale, y + 4)]
            y += 8 + _ROW_HEIGHT * (1 + max(placement.row for placement in placements))
    background = (fault_bands(drill, time_scale, 4, y), time_axis(time_scale, 4, y))
    return plot_svg(
        f"{name}-time", xml(f"Timeline of {drill.title}"), xml(_describe(drill)), y + 24, (*background, *body)
    )


def _describe(drill: DrillRecord) -> str:
    faults = "; ".join(
        f"{fault.title} from {format_offset(fault.from_s)} to {format_offset(fault.to_s)}" for fault in drill.faults
    )
    gaps = "; ".join(
        f"{statistics.name}: longest gap {format_duration(statistics.longest_gap_s)}" for statistics in drill.paths
    )
    return f"{faults or 'no fault'}. {gaps}. The table below says the same."


def _draw_label(label: str, top: float, height: float) -> str:
    return text(LEFT - 12, top + height / 2 + 4, truncate(label, 15), "lane-name", "end")


def _draw_separator(y: float) -> str:
    return tag("path", d=f"M8 {y:g}H{RIGHT:g}", class_="rule")


def _draw_fault(fault: InjectedFault, time_scale: TimeScale, y: float) -> str:
    box = time_scale.box(fault.from_s, fault.to_s, y, 16)
    caveat = "" if fault.is_confirmed else " (without evidence)"
    label = truncate(f"{fault.fault}: {format_list(fault.hosts, 4)}{caveat}", 60)
    label_width = _CHAR_WIDTH * len(label) + 12
    class_ = "fault" if fault.is_confirmed else "fault blunt"
    if box.width > label_width:
        caption = text(box.x + 8, y + 12, label, "on-fault" if fault.is_confirmed else "note")
    elif box.right + label_width < RIGHT:
        caption = text(box.right + 6, y + 12, label, "note")
    else:
        caption = text(box.x - 6, y + 12, label, "note", "end")
    return group(rect(box, class_, 3), caption, title=f"{fault.title}{caveat}")


def find_visible_gaps(drill: DrillRecord, statistics: PathStatistics) -> tuple[Gap, ...]:
    """Return the visible gaps of a client path: the longest one, and any others between its successful requests."""
    longest_gap = Gap(statistics.gap_from_s, statistics.gap_from_s + statistics.longest_gap_s)
    success_times_s = sorted(
        point.at_s + point.took_s for point in drill.points if point.path == statistics.name and point.outcome == "ok"
    )
    intervals = [Gap(before, after) for before, after in pairwise(success_times_s)]
    # The points may be a sample, so only an interval far longer than the median counts as a gap.
    threshold_s = (
        max(_MIN_GAP_S, drill.length_s / 150, 8 * median(gap.length_s for gap in intervals)) if intervals else 0.0
    )
    other_gaps = (gap for gap in intervals if gap.length_s >= threshold_s and not _overlaps(gap, longest_gap))
    visible_gaps = [longest_gap] if longest_gap.length_s >= min(_MIN_GAP_S, drill.length_s / 150) else []
    return tuple(sorted((*visible_gaps, *other_gaps), key=lambda gap: gap.from_s))


def _overlaps(first: Gap, second: Gap) -> bool:
    return first.from_s < second.to_s and second.from_s < first.to_s


def _draw_lane(drill: DrillRecord, statistics: PathStatistics, time_scale: TimeScale, y: float) -> str:
    visible_gaps = find_visible_gaps(drill, statistics)
    edges = [0.0, *(edge for gap in visible_gaps for edge in (gap.from_s, gap.to_s)), drill.length_s]
    served_spans = zip(edges[::2], edges[1::2], strict=True)
    bars = [rect(time_scale.box(start, end, y, 18), "served", 3) for start, end in served_spans if end > start]
    gap_shapes = [_draw_gap(gap, time_scale, y) for gap in visible_gaps]
    title = (
        f"{statistics.name}: longest gap {format_duration(statistics.longest_gap_s)} "
        f"from {format_offset(statistics.gap_from_s)}"
    )
    return _draw_label(statistics.name, y, 18) + group(*bars, *gap_shapes, title=title)


def _draw_gap(gap: Gap, time_scale: TimeScale, y: float) -> str:
    box = time_scale.box(gap.from_s, gap.to_s, y, 18)
    label = format_duration(gap.length_s)
    if box.width >= _CHAR_WIDTH * len(label) + 8:
        return rect(box, "hole", 2) + text(box.centre_x, y + 13, label, "hole-name", "middle")
    fits_on_right = box.right + _CHAR_WIDTH * len(label) + 12 < RIGHT
    caption = text(
        box.right + 6 if fits_on_right else box.x - 6, y + 13, label, "on-served", "start" if fits_on_right else "end"
    )
    return rect(box, "hole", 2) + caption


def place_moments(lane_moments: Sequence[Moment], time_scale: TimeScale) -> tuple[PlacedMoment, ...]:
    """Assign each moment a row in which its label overlaps no other. If no row is free, the label is dropped."""
    row_ends = [0.0] * _MAX_ROWS
    placements = []
    for moment in lane_moments:
        label = truncate(describe_moment(moment), 64)
        left, right, label_on_left = _extent(moment, label, time_scale)
        row = next((index for index, end in enumerate(row_ends) if end <= left), None)
        if row is None:
            placements.append(PlacedMoment(moment, _MAX_ROWS - 1, ""))
        else:
            placements.append(PlacedMoment(moment, row, label, label_on_left))
            row_ends[row] = right
    return tuple(placements)


def _extent(moment: Moment, label: str, time_scale: TimeScale) -> tuple[float, float, bool]:
    """Return the left and right edge of a moment with its label, and whether the label precedes the mark."""
    begin, width = time_scale.x(moment.at_s), _CHAR_WIDTH * len(label) + 14
    end = time_scale.x(moment.until_s) if moment.until_s is not None else begin
    label_fits_in_bar = end - begin > width + 8
    right = max(end, begin + width + 6) if label_fits_in_bar or end == begin else end + width
    if right <= RIGHT:
        return begin - 6, right + 6, False
    return begin - width, max(end, begin) + 6, True


def _draw_moments(kind: str, placements: Sequence[PlacedMoment], time_scale: TimeScale, y: float) -> Iterable[str]:
    yield _draw_label(LANES[kind], y, _ROW_HEIGHT)
    for placement in placements:
        yield _draw_moment(kind, placement, time_scale, y + _ROW_HEIGHT * placement.row + _ROW_HEIGHT / 2)


def _draw_moment(kind: str, placement: PlacedMoment, time_scale: TimeScale, y: float) -> str:
    moment, x = placement.moment, time_scale.x(placement.moment.at_s)
    end = x if moment.until_s is None else time_scale.x(moment.until_s)
    bar = rect(Box(x, y - 5, end - x, 10), f"span {kind}", 3) if end > x else ""
    mark = tag("path", d=MARKS[kind], transform=f"translate({x:g} {y:g})", class_=f"mark {kind}")
    until = "" if moment.until_s is None else f" to {format_offset(moment.until_s)}"
    title = f"{format_offset(moment.at_s)}{until}: {describe_moment(moment)}"
    return group(bar, mark, _moment_label(placement, x, end, y + 4), title=title)


def _moment_label(placement: PlacedMoment, x: float, end: float, y: float) -> str:
    if not placement.label:
        return ""
    if placement.label_on_left:
        return text(x - 9, y, placement.label, "note", "end")
    label_fits_in_bar = end - x > _CHAR_WIDTH * len(placement.label) + 22
    return text(x + 9 if label_fits_in_bar or end == x else end + 6, y, placement.label, "note")


def legend() -> Iterable[tuple[str, str, str]]:
    """Yield each kind of moment with its icon and label."""
    for kind, label in LANES.items():
        sign = path(MARKS[kind], f"mark {kind}")
        icon = tag("svg", sign, viewBox="-7 -7 14 14", width=14, height=14, aria_hidden="true", class_="key")
        yield kind, icon, label
