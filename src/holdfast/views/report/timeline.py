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

_LANE, _ROW = 30.0, 19.0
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
    """A moment placed in a row.

    ``label`` is its label, empty if none fits; ``label_on_left`` puts it left of the mark.
    """

    moment: Moment
    row: int
    label: str
    label_on_left: bool = False


def timeline(drill: DrillRecord, name: str) -> str:
    """Return the timeline; ``name`` makes its ids unique on the page."""
    time = TimeScale(drill.length_s)
    body: list[str] = []
    y = 8.0
    for injected in drill.faults:
        body.append(_fault(injected, time, y))
        y += 22
    body.append(_label("faults", 8, y - 8) if drill.faults else "")
    for path_numbers in drill.paths:
        body.append(_lane(drill, path_numbers, time, y + 6))
        y += _LANE
    y += 8
    for kind in LANES:
        placed = place_moments(moments_of_kind(drill, kind), time)
        if placed:
            body += [_rule(y), *_draw_moments(kind, placed, time, y + 4)]
            y += 8 + _ROW * (1 + max(note.row for note in placed))
    grounds = (fault_bands(drill, time, 4, y), time_axis(time, 4, y))
    return plot_svg(
        f"{name}-time", xml(f"Timeline of {drill.title}"), xml(_describe(drill)), y + 24, (*grounds, *body)
    )


def _describe(drill: DrillRecord) -> str:
    faults = "; ".join(
        f"{fault.title} from {format_offset(fault.from_s)} to {format_offset(fault.to_s)}" for fault in drill.faults
    )
    gaps = "; ".join(
        f"{numbers.name}: longest gap {format_duration(numbers.longest_gap_s)}" for numbers in drill.paths
    )
    return f"{faults or 'no fault'}. {gaps}. The table below says the same."


def _label(label: str, top: float, height: float) -> str:
    return text(LEFT - 12, top + height / 2 + 4, truncate(label, 15), "lane-name", "end")


def _rule(y: float) -> str:
    return tag("path", d=f"M8 {y:g}H{RIGHT:g}", class_="rule")


def _fault(injected: InjectedFault, time: TimeScale, y: float) -> str:
    box = time.box(injected.from_s, injected.to_s, y, 16)
    caveat = "" if injected.confirmed else " (without evidence)"
    label = truncate(f"{injected.fault}: {format_list(injected.hosts, 4)}{caveat}", 60)
    label_width = _CHAR_WIDTH * len(label) + 12
    class_ = "fault" if injected.confirmed else "fault blunt"
    if box.width > label_width:
        caption = text(box.x + 8, y + 12, label, "on-fault" if injected.confirmed else "note")
    elif box.right + label_width < RIGHT:
        caption = text(box.right + 6, y + 12, label, "note")
    else:
        caption = text(box.x - 6, y + 12, label, "note", "end")
    return group(rect(box, class_, 3), caption, title=f"{injected.title}{caveat}")


def find_visible_gaps(drill: DrillRecord, numbers: PathStatistics) -> tuple[Gap, ...]:
    """Return the visible gaps of a client path: the longest one, and any others between its successful requests."""
    longest = Gap(numbers.gap_from_s, numbers.gap_from_s + numbers.longest_gap_s)
    success_times_s = sorted(
        point.at_s + point.took_s for point in drill.points if point.path == numbers.name and point.outcome == "ok"
    )
    intervals = [Gap(before, after) for before, after in pairwise(success_times_s)]
    # The points may be a sample, so only an interval far longer than the median counts as a gap.
    threshold_s = (
        max(_MIN_GAP_S, drill.length_s / 150, 8 * median(gap.length_s for gap in intervals)) if intervals else 0.0
    )
    others = (gap for gap in intervals if gap.length_s >= threshold_s and not _overlaps(gap, longest))
    shown = [longest] if longest.length_s >= min(_MIN_GAP_S, drill.length_s / 150) else []
    return tuple(sorted((*shown, *others), key=lambda gap: gap.from_s))


def _overlaps(first: Gap, second: Gap) -> bool:
    return first.from_s < second.to_s and second.from_s < first.to_s


def _lane(drill: DrillRecord, numbers: PathStatistics, time: TimeScale, y: float) -> str:
    visible_gaps = find_visible_gaps(drill, numbers)
    edges = [0.0, *(edge for gap in visible_gaps for edge in (gap.from_s, gap.to_s)), drill.length_s]
    served = zip(edges[::2], edges[1::2], strict=True)
    bars = [rect(time.box(start, end, y, 18), "served", 3) for start, end in served if end > start]
    holes = [_draw_gap(gap, time, y) for gap in visible_gaps]
    title = (
        f"{numbers.name}: longest gap {format_duration(numbers.longest_gap_s)} "
        f"from {format_offset(numbers.gap_from_s)}"
    )
    return _label(numbers.name, y, 18) + group(*bars, *holes, title=title)


def _draw_gap(gap: Gap, time: TimeScale, y: float) -> str:
    box = time.box(gap.from_s, gap.to_s, y, 18)
    label = format_duration(gap.length_s)
    if box.width >= _CHAR_WIDTH * len(label) + 8:
        return rect(box, "hole", 2) + text(box.middle, y + 13, label, "hole-name", "middle")
    fits = box.right + _CHAR_WIDTH * len(label) + 12 < RIGHT
    beside = text(box.right + 6 if fits else box.x - 6, y + 13, label, "on-served", "start" if fits else "end")
    return rect(box, "hole", 2) + beside


def place_moments(lane_moments: Sequence[Moment], time: TimeScale) -> tuple[PlacedMoment, ...]:
    """Assign each moment a row in which its label overlaps no other. If no row is free, the label is dropped."""
    row_ends = [0.0] * _MAX_ROWS
    placed = []
    for moment in lane_moments:
        label = truncate(describe_moment(moment), 64)
        left, right, before = _extent(moment, label, time)
        row = next((index for index, end in enumerate(row_ends) if end <= left), None)
        if row is None:
            placed.append(PlacedMoment(moment, _MAX_ROWS - 1, ""))
        else:
            placed.append(PlacedMoment(moment, row, label, before))
            row_ends[row] = right
    return tuple(placed)


def _extent(moment: Moment, label: str, time: TimeScale) -> tuple[float, float, bool]:
    """Return the left and right edge of a moment with its label, and whether the label precedes the mark."""
    begin, width = time.x(moment.at_s), _CHAR_WIDTH * len(label) + 14
    end = time.x(moment.until_s) if moment.until_s is not None else begin
    inside = end - begin > width + 8
    right = max(end, begin + width + 6) if inside or end == begin else end + width
    if right <= RIGHT:
        return begin - 6, right + 6, False
    return begin - width, max(end, begin) + 6, True


def _draw_moments(kind: str, placed: Sequence[PlacedMoment], time: TimeScale, y: float) -> Iterable[str]:
    yield _label(LANES[kind], y, _ROW)
    for note in placed:
        yield _draw_moment(kind, note, time, y + _ROW * note.row + _ROW / 2)


def _draw_moment(kind: str, note: PlacedMoment, time: TimeScale, y: float) -> str:
    moment, x = note.moment, time.x(note.moment.at_s)
    end = x if moment.until_s is None else time.x(moment.until_s)
    bar = rect(Box(x, y - 5, end - x, 10), f"span {kind}", 3) if end > x else ""
    mark = tag("path", d=MARKS[kind], transform=f"translate({x:g} {y:g})", class_=f"mark {kind}")
    until = "" if moment.until_s is None else f" to {format_offset(moment.until_s)}"
    title = f"{format_offset(moment.at_s)}{until}: {describe_moment(moment)}"
    return group(bar, mark, _moment_label(note, x, end, y + 4), title=title)


def _moment_label(note: PlacedMoment, x: float, end: float, y: float) -> str:
    if not note.label:
        return ""
    if note.label_on_left:
        return text(x - 9, y, note.label, "note", "end")
    inside = end - x > _CHAR_WIDTH * len(note.label) + 22
    return text(x + 9 if inside or end == x else end + 6, y, note.label, "note")


def legend() -> Iterable[tuple[str, str, str]]:
    """Yield each kind of moment with its icon and label."""
    for kind, label in LANES.items():
        sign = path(MARKS[kind], f"mark {kind}")
        icon = tag("svg", sign, viewBox="-7 -7 14 14", width=14, height=14, aria_hidden="true", class_="key")
        yield kind, icon, label
