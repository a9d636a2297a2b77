"""The values that are recorded for a device of any kind."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Device:
    """One device at one moment.

    - ``serial``: identifies a disk when its name changes, and distinguishes it from its replacement.
    - ``counters``: error counts, which only grow.
    - ``gauges``: values that rise and fall, such as the temperature.
    - ``failures``: faults that the device itself declares.
    - ``unreadable``: the reason why the device gave no data, or "".
    """

    kind: str
    name: str = ""
    serial: str = ""
    counters: Mapping[str, float] = field(default_factory=dict)
    gauges: Mapping[str, float] = field(default_factory=dict)
    failures: tuple[str, ...] = ()
    unreadable: str = ""

    @property
    def key(self) -> str:
        """The device's key in the history."""
        return f"{self.kind} {self.serial or self.name}"


def drop_missing(values: Mapping[str, float | None]) -> dict[str, float]:
    """Drop the values that a device did not report: a missing value is not zero."""
    return {name: value for name, value in values.items() if value is not None}
