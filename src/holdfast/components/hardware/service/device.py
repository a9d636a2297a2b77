"""What is recorded of any device."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Device:
    """One device at one moment.

    - ``serial``: follows a disk when its name changes, and tells it from its replacement.
    - ``counters``: errors, which only grow. ``gauges``: values that rise and fall.
    - ``failures``: what the device itself declares broken. ``unreadable``: why it told nothing.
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
        """Its name in the history."""
        return f"{self.kind} {self.serial or self.name}"


def known(values: Mapping[str, float | None]) -> dict[str, float]:
    """Leave out what a device did not tell: a missing value is not zero."""
    return {name: value for name, value in values.items() if value is not None}
