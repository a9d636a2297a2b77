"""The axes of a drill's plots. All plots share one time scale, so that they line up vertically."""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from holdfast.cli.documents.svg_elements import Box, group, path, rect, tag, text, xml
from holdfast.testing.drills.record import DrillRecord
from holdfast.testing.drills.report.outcomes import format_offset

WIDTH = 1000.0
# The x coordinates of the two ends of the time axis.
LEFT, RIGHT = 118.0, 984.0
# This minimum width keeps an instantaneous fault, such as a kill, visible.
_MIN_BOX_WIDTH = 2.0
_MAX_TICKS = 12
# The tolerance for floating-point rounding errors.
_EPSILON = 1e-9


@dataclass(frozen=True, slots=True)
class TimeScale:
    """The horizontal scale, which maps a drill's time in seconds to x coordinates."""

    length_s: float

    def x(self, moment_s: float) -> float:
        """Return the x coordinate of a time, clamped to the duration of the drill."""
        share = min(max(moment_s / self.length_s, 0.0), 1.0) if self.length_s > 0 else 0.0
        return round(LEFT + (RIGHT - LEFT) * share, 1)

    def box(self, from_s: float, to_s: float, y: float, height: float) -> Box:
        """Return the rectangle that covers a time span."""
        left = self.x(from_s)
        return Box(left, y, max(self.x(to_s) - left, _MIN_BOX_WIDTH), height)

    def ticks(self) -> Sequence[float]:
        """Return the times of the ticks: round numbers that divide the axis into at most twelve steps."""
        step = nice_step(self.length_s / _MAX_TICKS)
        return [index * step for index in range(int(self.length_s / step + _EPSILON) + 1)]


def nice_step(minimum: float) -> float:
    """Round ``minimum`` up to 1, 2 or 5 times a power of ten."""
    if minimum <= 0:
        return 1.0
    magnitude = 10.0 ** math.floor(math.log10(minimum))
    return next(factor * magnitude for factor in (1, 2, 5, 10) if factor * magnitude >= minimum * (1 - _EPSILON))


def time_axis(time_scale: TimeScale, top: float, bottom: float) -> str:
    """Return the vertical grid lines, with their times in seconds below them."""
    lines = (path(f"M{time_scale.x(tick):g} {top:g}V{bottom:g}", "grid") for tick in time_scale.ticks())
    labels = (text(time_scale.x(tick), bottom + 16, f"{tick:g} s", "tick", "middle") for tick in time_scale.ticks())
    return "".join((*lines, *labels))


def fault_bands(drill: DrillRecord, time_scale: TimeScale, top: float, bottom: float) -> str:
    """Return a background band for each fault."""
    bands = (
        group(
            rect(time_scale.box(fault.from_s, fault.to_s, top, bottom - top), "band", radius=0),
            title=f"{fault.title}, {format_offset(fault.from_s)} to {format_offset(fault.to_s)}",
        )
        for fault in drill.faults
    )
    return "".join(bands)


def plot_svg(name: str, title: str, description: str, height: float, parts: Iterable[str]) -> str:
    """Return an SVG plot with a title and a description for screen readers. ``name`` is the prefix of its ids."""
    view_box = f"0 0 {WIDTH:g} {height:g}"
    metadata = tag("title", xml(title), id=f"{name}-title") + tag("desc", xml(description), id=f"{name}-desc")
    label_ids = f"{name}-title {name}-desc"
    return tag(
        "svg", metadata + "".join(parts), viewBox=view_box, role="img", aria_labelledby=label_ids, class_="plot"
    )


def legend_icon(path_data: str, class_: str) -> str:
    """Return a small SVG picture of one shape, for the legend of a plot."""
    shape = path(path_data, class_)
    return tag("svg", shape, viewBox="-7 -7 14 14", width=14, height=14, aria_hidden="true", class_="key")
