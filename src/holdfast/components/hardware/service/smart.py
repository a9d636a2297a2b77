"""ATA, NVMe and SCSI disks, from the JSON of smartctl."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from .device import Device, known

Json = Mapping[str, Any]

# The five attributes that precede most failures in Backblaze's statistics, and the one that tells of a bad cable.
ATA_COUNTERS = {
    5: "reallocated sectors",
    187: "uncorrectable errors",
    188: "command timeouts",
    197: "pending sectors",
    198: "offline uncorrectable sectors",
    199: "cable errors",
}
# Their normalized value falls from 100 as an SSD wears. By name, because vendors give the numbers other meanings.
ATA_LIFE_LEFT = {"Wear_Leveling_Count", "Media_Wearout_Indicator", "SSD_Life_Left", "Percent_Lifetime_Remain"}
# The bits of NVMe's critical warning, the lowest first.
NVME_WARNINGS = (
    "is running out of spare blocks",
    "is outside its temperature range",
    "is no longer reliable",
    "has become read-only",
    "has lost its power-loss protection",
)
NVME_LOG = "nvme_smart_health_information_log"


def disk(name: str, answer: Json) -> Device:
    """Return a disk from the answer of ``smartctl --json --all``."""
    serial = answer.get("serial_number", "")
    if "smart_status" not in answer and not _attributes(answer):
        messages = [each["string"] for each in _at(answer, "smartctl", "messages") or ()]
        return Device("disk", name, serial, unreadable=messages[0] if messages else "it offers no SMART data")
    gauges = {"temperature": _at(answer, "temperature", "current") or None, "wear": _wear_percent(answer)}
    return Device("disk", name, serial, _counters(answer), known(gauges), tuple(_failures(answer)))


def _counters(answer: Json) -> dict[str, float]:
    scsi = [each.get("total_uncorrected_errors", 0) for each in answer.get("scsi_error_counter_log", {}).values()]
    # Not NVMe's count of log entries: many healthy drives add one at every boot.
    found = {
        "media errors": _at(answer, NVME_LOG, "media_errors"),
        "reallocated sectors": answer.get("scsi_grown_defect_list"),
        "uncorrectable errors": sum(scsi) if scsi else None,
        "logged errors": _at(answer, "ata_smart_error_log", "summary", "count"),
        "failed self-tests": _at(answer, "ata_smart_self_test_log", "standard", "error_count_total"),
    }
    ata = {ATA_COUNTERS[each["id"]]: _raw(each) for each in _attributes(answer) if each["id"] in ATA_COUNTERS}
    return known(found | ata)


def _raw(attribute: Json) -> int | None:
    # Vendors pack several numbers into the raw value; smartctl's text has them apart.
    first = re.match(r"\d+", attribute["raw"]["string"])
    return int(first.group()) if first else None


def _wear_percent(answer: Json) -> float | None:
    told = (
        _at(answer, NVME_LOG, "percentage_used"),
        answer.get("scsi_percentage_used_endurance_indicator"),
        *(max(0, 100 - each["value"]) for each in _attributes(answer) if each["name"] in ATA_LIFE_LEFT),
    )
    return next((each for each in told if each is not None), None)


def _failures(answer: Json) -> Iterator[str]:
    if _at(answer, "smart_status", "passed") is False:
        yield "fails its own health check"
    yield from (
        f"is past its limit of {each['name']}" for each in _attributes(answer) if each.get("when_failed") == "now"
    )
    bits = _at(answer, NVME_LOG, "critical_warning") or 0
    yield from (words for bit, words in enumerate(NVME_WARNINGS) if bits >> bit & 1)


def _attributes(answer: Json) -> list[Json]:
    return _at(answer, "ata_smart_attributes", "table") or []


def _at(answer: Any, *keys: str) -> Any:
    for key in keys:
        answer = (answer or {}).get(key)
    return answer
