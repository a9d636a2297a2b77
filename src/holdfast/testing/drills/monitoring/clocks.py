"""Convert between the clocks of other machines and the drill's clock, which counts the seconds since its start."""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise

# A reading is discarded if its error exceeds MAX_ERROR_FACTOR times the error of the best reading, plus
# ERROR_MARGIN_S. Such errors occur while a fault delays the network.
MAX_ERROR_FACTOR = 3.0
ERROR_MARGIN_S = 0.001


@dataclass(frozen=True, slots=True)
class ClockReading:
    """One reading of a machine's monotonic clock (``mono_s``) and wall clock (``wall_s``).

    It was taken at ``drill_s`` on the drill's clock, with an uncertainty of ``error_s``.
    """

    drill_s: float
    mono_s: float
    wall_s: float
    error_s: float


def make_clock_reading(sent_s: float, received_s: float, mono_s: float, wall_s: float) -> ClockReading:
    """Return a reading dated to the middle of its round trip. The error is at most half of the round trip."""
    return ClockReading((sent_s + received_s) / 2, mono_s, wall_s, (received_s - sent_s) / 2)


@dataclass(frozen=True, slots=True)
class MachineClock:
    """Converts times to and from a machine's clocks. Each conversion uses the reading that is nearest in time."""

    readings: tuple[ClockReading, ...]

    def from_monotonic(self, mono_s: float) -> float:
        """Convert a time of the machine's CLOCK_MONOTONIC to the drill's clock."""
        nearest = min(self.readings, key=lambda reading: abs(reading.mono_s - mono_s))
        return nearest.drill_s + (mono_s - nearest.mono_s)

    def from_wall(self, wall_s: float) -> float:
        """Convert a time of the machine's wall clock to the drill's clock."""
        nearest = min(self.readings, key=lambda reading: abs(reading.wall_s - wall_s))
        return nearest.drill_s + (wall_s - nearest.wall_s)

    def to_wall(self, drill_s: float) -> float:
        """Convert a time of the drill's clock to the machine's wall clock."""
        nearest = min(self.readings, key=lambda reading: abs(reading.drill_s - drill_s))
        return nearest.wall_s + (drill_s - nearest.drill_s)

    @property
    def error_s(self) -> float:
        """The maximum conversion error: half of the longest round trip, plus the drift between readings."""
        return max(reading.error_s for reading in self.readings) + self.drift_s

    @property
    def drift_s(self) -> float:
        """The largest drift of the machine's monotonic clock from the drill's clock between consecutive readings."""
        offsets = [reading.drill_s - reading.mono_s for reading in self.readings]
        return max((abs(after - before) for before, after in pairwise(offsets)), default=0.0)


def build_clock(all_readings: Iterable[ClockReading]) -> MachineClock | None:
    """Build a clock from the sufficiently precise readings. Returns None if there are no readings."""
    readings = sorted(all_readings, key=lambda reading: reading.drill_s)
    if not readings:
        return None
    max_error_s = MAX_ERROR_FACTOR * min(reading.error_s for reading in readings) + ERROR_MARGIN_S
    return MachineClock(tuple(reading for reading in readings if reading.error_s <= max_error_s))
