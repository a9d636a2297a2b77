"""The timeline of a drill as SVG: faults, a lane for each client path with its gaps, and moments.

A *client path* is one kind of request that the drill's clients send. A *gap* is the time between two of its
successful requests. A *lane* is a horizontal strip of the timeline. A *moment* is an observed event, such as a
change of role or an alarm.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from statistics import median

from holdfast.cli.documents.svg_elements import Box, group, path, rect, tag, text, truncate
from holdfast.common.text import format_list
from holdfast.testing.drills.record import DrillRecord, InjectedFault, Moment, PathStatistics
from holdfast.testing.drills.report.axes import LEFT, RIGHT, TimeScale, fault_bands, legend_icon, plot_svg, time_axis
from holdfast.testing.drills.report.outcomes import (
    describe_moment,
    describe_period,
    format_duration,
    format_offset,
    moments_of_kind,
)
from holdfast.testing.drills.statistics import Gap

# All lengths are in pixels.
_LANE_HEIGHT, _ROW_HEIGHT, _FAULT_ROW_HEIGHT = 30.0, 19.0, 22
_PATH_BAR_HEIGHT, _FAULT_BAR_HEIGHT, _MARK_SIZE = 18, 16, 10
# The free space on each side of a moment and its caption.
_MOMENT_MARGIN = 6
_CHAR_WIDTH = 5.9  # mean width of a character in a label, in px
_CAPTION_PADDING = 8
_MAX_ROWS = 6
# Longer texts are truncated to these numbers of characters.
_MAX_LANE_LABEL_CHARS, _MAX_FAULT_CAPTION_CHARS, _MAX_MOMENT_CAPTION_CHARS = 15, 60, 64
# A gap is drawn only if it lasts this long, and also fills this fraction of the timeline. The longest gap of a path
# needs to meet only one of the two conditions.
_MIN_GAP_S, _MIN_GAP_FRACTION = 1.0, 1 / 150

# The mark for each kind of moment, 10 px wide and centred on the origin. The marks differ even without colour.
MARK_SHAPES: Mapping[str, str] = {
    "role": "M0-5.2L5.2 0L0 5.2L-5.2 0z",
    "milestone": "M-3.6-5L5 0L-3.6 5z",
    "alarm": "M-4.5 0a4.5 4.5 0 1 0 9 0a4.5 4.5 0 1 0-9 0z",
    "violation": "M-5-3L-3-5L0-2L3-5L5-3L2 0L5 3L3 5L0 2L-3 5L-5 3L-2 0z",
    "maintenance": "M-4.2-4.2h8.4v8.4h-8.4z",
}
# The label of the lane for each kind of moment, from top to bottom.
LANE_LABELS: Mapping[str, str] = {
    "maintenance": "maintenance",
    "violation": "violations",
    "role": "roles",
    "milestone": "failover",
    "alarm": "alarms",
}


def draw_timeline(drill: DrillRecord, id_prefix: str) -> str:
    """Return the timeline as SVG. Its element ids begin with ``id_prefix``, which must be unique on the page."""
    time_scale = TimeScale(drill.length_s)
    body: list[str] = []
    y = 8.0
    for fault in drill.faults:
        body.append(_draw_fault(fault, time_scale, y))
        y += _FAULT_ROW_HEIGHT
    body.append(_draw_label("faults", top=8, height=y - 8) if drill.faults else "")
    for statistics in drill.paths:
        body.append(_draw_path_lane(drill, statistics, time_scale, y + 6))
        y += _LANE_HEIGHT
    y += 8
    for kind in LANE_LABELS:
        if moments := moments_of_kind(drill, kind):
            rows = assign_rows(moments, time_scale)
            body += [path(f"M8 {y:g}H{RIGHT:g}", "rule"), _draw_label(LANE_LABELS[kind], y + 4, _ROW_HEIGHT)]
            body += [_draw_moment(moment, row, time_scale, y + 4) for moment, row in zip(moments, rows, strict=True)]
            y += 8 + _ROW_HEIGHT * min(max(rows) + 1, _MAX_ROWS)
    background = (fault_bands(drill, time_scale, 4, y), time_axis(time_scale, 4, y))
    return plot_svg(
        f"{id_prefix}-time", f"Timeline of {drill.title}", _describe_timeline(drill), y + 24, (*background, *body)
    )


def _describe_timeline(drill: DrillRecord) -> str:
    faults = "; ".join(f"{fault.title}, {describe_period(fault)}" for fault in drill.faults)
    return (
        f"{faults or 'no fault'}. {'; '.join(map(_describe_gap, drill.paths))}. The same data is in the table below."
    )


def _describe_gap(statistics: PathStatistics) -> str:
    length = format_duration(statistics.longest_gap_s)
    return f"{statistics.name}: longest gap {length} from {format_offset(statistics.gap_from_s)}"


def _draw_label(label: str, top: float, height: float) -> str:
    return text(LEFT - 12, top + height / 2 + 4, truncate(label, _MAX_LANE_LABEL_CHARS), "lane-name", "end")


def _find_caption_area(box: Box, caption: str) -> Box:
    """Return the area for a box's caption: inside the box if it fits, else to its right, else to its left."""
    width = _CHAR_WIDTH * len(caption) + 2 * _CAPTION_PADDING
    if width <= box.width:
        return replace(box, width=width)
    return replace(box, x=box.right if box.right + width <= RIGHT else box.x - width, width=width)


def _draw_caption(box: Box, caption: str, inside_class: str, outside_class: str) -> str:
    area, y = _find_caption_area(box, caption), box.y + box.height / 2 + 4
    if area.x < box.x:
        return text(area.right - _CAPTION_PADDING, y, caption, outside_class, "end")
    return text(area.x + _CAPTION_PADDING, y, caption, inside_class if area.x == box.x else outside_class)


def _draw_fault(fault: InjectedFault, time_scale: TimeScale, y: float) -> str:
    box = time_scale.box(fault.from_s, fault.to_s, y, _FAULT_BAR_HEIGHT)
    caveat = "" if fault.is_confirmed else " (effect not confirmed)"
    label = truncate(f"{fault.fault}: {format_list(fault.hosts, limit=4)}{caveat}", _MAX_FAULT_CAPTION_CHARS)
    bar = rect(box, "fault" if fault.is_confirmed else "fault blunt", radius=3)
    caption = _draw_caption(box, label, "on-fault" if fault.is_confirmed else "note", "note")
    return group(bar, caption, title=f"{fault.title}{caveat}")


def find_visible_gaps(drill: DrillRecord, statistics: PathStatistics) -> tuple[Gap, ...]:
    """Return the visible gaps of a client path: the longest one, and any others that are unusually long."""
    longest_gap = Gap(statistics.gap_from_s, statistics.gap_from_s + statistics.longest_gap_s)
    success_times_s = sorted(
        point.at_s + point.took_s for point in drill.points if point.path == statistics.name and point.outcome == "ok"
    )
    gaps = [Gap(before, after) for before, after in pairwise(success_times_s)]
    # On a path with few requests, every interval is long. So a gap must also be far longer than the median interval.
    median_interval_s = median(gap.length_s for gap in gaps) if gaps else 0.0
    threshold_s = max(_MIN_GAP_S, drill.length_s * _MIN_GAP_FRACTION, 8 * median_interval_s)
    other_gaps = (gap for gap in gaps if gap.to_s <= longest_gap.from_s or gap.from_s >= longest_gap.to_s)
    visible_gaps = [gap for gap in other_gaps if gap.length_s >= threshold_s]
    if longest_gap.length_s >= min(_MIN_GAP_S, drill.length_s * _MIN_GAP_FRACTION):
        visible_gaps.append(longest_gap)
    return tuple(sorted(visible_gaps, key=lambda gap: gap.from_s))


def _draw_path_lane(drill: DrillRecord, statistics: PathStatistics, time_scale: TimeScale, y: float) -> str:
    visible_gaps = find_visible_gaps(drill, statistics)
    # Requests were served before, between and after the gaps.
    served_from_s = [0.0, *(gap.to_s for gap in visible_gaps)]
    served_to_s = [*(gap.from_s for gap in visible_gaps), drill.length_s]
    shapes = [
        rect(time_scale.box(from_s, to_s, y, _PATH_BAR_HEIGHT), "served", radius=3)
        for from_s, to_s in zip(served_from_s, served_to_s, strict=True)
        if to_s > from_s
    ]
    for gap in visible_gaps:
        box = time_scale.box(gap.from_s, gap.to_s, y, _PATH_BAR_HEIGHT)
        caption = _draw_caption(box, format_duration(gap.length_s), "hole-name", "on-served")
        shapes += [rect(box, "hole", radius=2), caption]
    return _draw_label(statistics.name, y, _PATH_BAR_HEIGHT) + group(*shapes, title=_describe_gap(statistics))


def assign_rows(moments: Sequence[Moment], time_scale: TimeScale) -> list[int]:
    """Return the row of each moment within its lane: the first row in which it overlaps no other moment.

    A moment for which no row is free gets the number `_MAX_ROWS`.
    """
    rows, row_ends = [], [0.0] * _MAX_ROWS
    for moment in moments:
        box = time_scale.box(moment.at_s, moment.until_s or moment.at_s, y=0, height=_MARK_SIZE)
        area = _find_caption_area(box, _format_caption(moment))
        left_edge = min(box.x, area.x) - _MOMENT_MARGIN
        row = next((index for index, end in enumerate(row_ends) if end <= left_edge), _MAX_ROWS)
        if row < _MAX_ROWS:
            row_ends[row] = max(box.right, area.right) + _MOMENT_MARGIN
        rows.append(row)
    return rows


def _format_caption(moment: Moment) -> str:
    return truncate(describe_moment(moment), _MAX_MOMENT_CAPTION_CHARS)


def _draw_moment(moment: Moment, row: int, time_scale: TimeScale, lane_top: float) -> str:
    """Draw a moment. If no row was free for it, it is drawn in the last row, without a caption."""
    y = lane_top + _ROW_HEIGHT * (min(row, _MAX_ROWS - 1) + 0.5)
    box = time_scale.box(moment.at_s, moment.until_s or moment.at_s, y - _MARK_SIZE / 2, _MARK_SIZE)
    bar = "" if moment.until_s is None else rect(box, f"span {moment.kind}", radius=3)
    mark = tag(
        "path", d=MARK_SHAPES[moment.kind], transform=f"translate({box.x:g} {y:g})", class_=f"mark {moment.kind}"
    )
    caption = _draw_caption(box, _format_caption(moment), "note", "note") if row < _MAX_ROWS else ""
    until = "" if moment.until_s is None else f" to {format_offset(moment.until_s)}"
    return group(bar, mark, caption, title=f"{format_offset(moment.at_s)}{until}: {describe_moment(moment)}")


def legend(drill: DrillRecord) -> list[tuple[str, str]]:
    """Return the icon and the label of each kind of moment that occurred in a drill."""
    kinds = {moment.kind for moment in drill.moments}
    return [
        (legend_icon(MARK_SHAPES[kind], f"mark {kind}"), label)
        for kind, label in LANE_LABELS.items()
        if kind in kinds
    ]
