"""A snapshot of all values each day, and what follows from them: growth, and when an SSD is worn out."""

from collections.abc import Sequence
from dataclasses import asdict
from itertools import pairwise
from typing import Any, TypedDict

from .device import Device

DAY_S = 86400
RECENT_S, RETENTION_S = 7 * DAY_S, 180 * DAY_S
# Wear is told in whole per cent, so a single step says nothing about its pace.
WEAR_STEPS = 2


class Snapshot(TypedDict):
    """All values by the key of their device, and how many disks could be read."""

    at_s: float
    disks: int
    values: dict[str, dict[str, float]]


def snapshot(devices: Sequence[Device], now_s: float) -> Snapshot:
    """Return what is kept of some devices."""
    values = {each.key: {**each.counters, **each.gauges} for each in devices}
    disks = sum(each.kind == "disk" and not each.unreadable for each in devices)
    return {"at_s": now_s, "disks": disks, "values": values}


def extended(history: Sequence[Snapshot], now: Snapshot) -> list[Snapshot]:
    """Return the history without what is too old, and with a new snapshot if the last one is a day old."""
    kept = [each for each in history if 0 <= now["at_s"] - each["at_s"] <= RETENTION_S]
    return kept if kept and now["at_s"] - kept[-1]["at_s"] < DAY_S else [*kept, now]


def report(devices: Sequence[Device], history: Sequence[Snapshot], now_s: float) -> dict[str, Any]:
    """Return the devices with the growth of their counters in the last week, and the days that their wear leaves."""
    whole = [*history, snapshot(devices, now_s)]
    recent = [each for each in whole if now_s - each["at_s"] <= RECENT_S]
    familiar = {key for each in whole if now_s - each["at_s"] > RECENT_S for key in each["values"]}
    told = [
        asdict(each)
        | {"growth": {name: _growth(_series(recent, each, name)) for name in each.counters}}
        | {"days_left": _days_left(_series(whole, each, "wear")), "new": each.key not in familiar}
        for each in devices
    ]
    return {"at_s": now_s, "disks_gone": max(each["disks"] for each in recent) - whole[-1]["disks"], "devices": told}


def _series(history: Sequence[Snapshot], device: Device, name: str) -> list[tuple[float, float]]:
    values = ((each["at_s"], each["values"].get(device.key, {})) for each in history)
    return [(at_s, own[name]) for at_s, own in values if name in own]


def _growth(series: Sequence[tuple[float, float]]) -> float:
    # Step by step, because the kernel's counters start again at each boot.
    return sum(max(0, after - before) for (_, before), (_, after) in pairwise(series))


def _days_left(wear: Sequence[tuple[float, float]]) -> int | None:
    if not wear:
        return None
    (first_s, first), (last_s, last) = wear[0], wear[-1]
    if last - first < WEAR_STEPS or last_s - first_s < RECENT_S:
        return None
    return max(0, round((100 - last) / (last - first) * (last_s - first_s) / DAY_S))
