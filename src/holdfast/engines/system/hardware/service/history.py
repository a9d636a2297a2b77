"""Daily snapshots of the devices' measurements, and their trends: the growth of errors, and when an SSD wears out."""

from collections.abc import Sequence
from dataclasses import asdict
from itertools import pairwise
from typing import Any, TypedDict

from .device import Device

DAY_S = 86400
RECENT_S, RETENTION_S = 7 * DAY_S, 180 * DAY_S
# Wear is reported in whole per cent, so it must have risen by this much before its rate can be estimated.
MIN_WEAR_RISE_PERCENT = 2


class Snapshot(TypedDict):
    """The measurements at one time. ``values`` holds them by `Device.key`; ``disks`` counts the readable disks."""

    at_s: float
    disks: int
    values: dict[str, dict[str, float]]


def take_snapshot(devices: Sequence[Device], now_s: float) -> Snapshot:
    """Return a snapshot of the devices' counters and gauges."""
    values = {device.key: {**device.counters, **device.gauges} for device in devices}
    disks = sum(device.kind == "disk" and not device.unreadable for device in devices)
    return {"at_s": now_s, "disks": disks, "values": values}


def add_snapshot(history: Sequence[Snapshot], current: Snapshot) -> list[Snapshot]:
    """Return the history without expired snapshots, and with ``current`` added if the last one is a day old."""
    retained_snapshots = [snapshot for snapshot in history if 0 <= current["at_s"] - snapshot["at_s"] <= RETENTION_S]
    if retained_snapshots and current["at_s"] - retained_snapshots[-1]["at_s"] < DAY_S:
        return retained_snapshots
    return [*retained_snapshots, current]


def build_report(devices: Sequence[Device], history: Sequence[Snapshot], now_s: float) -> dict[str, Any]:
    """Return the report: the values of each device, and their trends.

    Each device has these keys in addition to the fields of `Device`:

    - ``growth``: the increase of each counter in the last week.
    - ``days_left``: the estimated days until the device wears out, or None.
    - ``new``: whether the device was first seen in the last week.

    The report's key ``disks_gone`` is the last week's highest number of readable disks, minus the current number.
    """
    snapshots = [*history, take_snapshot(devices, now_s)]
    recent_snapshots = [snapshot for snapshot in snapshots if now_s - snapshot["at_s"] <= RECENT_S]
    old_keys = {key for snapshot in snapshots if now_s - snapshot["at_s"] > RECENT_S for key in snapshot["values"]}
    device_reports = [
        asdict(device)
        | {"growth": {name: _growth(_series(recent_snapshots, device, name)) for name in device.counters}}
        | {"days_left": _days_left(_series(snapshots, device, "wear")), "new": device.key not in old_keys}
        for device in devices
    ]
    return {
        "at_s": now_s,
        "disks_gone": max(snapshot["disks"] for snapshot in recent_snapshots) - snapshots[-1]["disks"],
        "devices": device_reports,
    }


def _series(history: Sequence[Snapshot], device: Device, name: str) -> list[tuple[float, float]]:
    """Return the (time, value) pairs of a device's counter or gauge, oldest first."""
    values = ((snapshot["at_s"], snapshot["values"].get(device.key, {})) for snapshot in history)
    return [(at_s, device_values[name]) for at_s, device_values in values if name in device_values]


def _growth(series: Sequence[tuple[float, float]]) -> float:
    # Add up the increases between snapshots, because the kernel's counters restart from zero at each boot.
    return sum(max(0, after - before) for (_, before), (_, after) in pairwise(series))


def _days_left(wear: Sequence[tuple[float, float]]) -> int | None:
    """Extrapolate (time, percent worn) pairs to the days until 100 %; None if there is too little data."""
    if not wear:
        return None
    (first_s, first_percent), (last_s, last_percent) = wear[0], wear[-1]
    rise_percent, elapsed_s = last_percent - first_percent, last_s - first_s
    if rise_percent < MIN_WEAR_RISE_PERCENT or elapsed_s < RECENT_S:
        return None
    remaining_s = (100 - last_percent) / rise_percent * elapsed_s
    return max(0, round(remaining_s / DAY_S))
