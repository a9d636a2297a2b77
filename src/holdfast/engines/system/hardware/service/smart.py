"""Read the state of ATA, NVMe and SCSI disks from the JSON output of smartctl."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from .device import Device, drop_missing

Json = Mapping[str, Any]

# SMART attributes by ID: the five that best predict a failure in Backblaze's statistics, and one for a bad cable.
ATA_COUNTERS = {
    5: "reallocated sectors",
    187: "uncorrectable errors",
    188: "command timeouts",
    197: "pending sectors",
    198: "offline uncorrectable sectors",
    199: "cable errors",
}
# The normalized value of these attributes falls from 100 as an SSD wears. They are identified by name, because
# vendors use the same attribute IDs for different things.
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


def parse_disk(name: str, report: Json) -> Device:
    """Return a disk from the output of ``smartctl --json --all``."""
    serial = report.get("serial_number", "")
    if "smart_status" not in report and not _ata_attributes(report):
        messages = [message["string"] for message in _lookup(report, "smartctl", "messages") or ()]
        return Device("disk", name, serial, unreadable=messages[0] if messages else "it offers no SMART data")
    gauges = {"temperature": _lookup(report, "temperature", "current") or None, "wear": _wear_percent(report)}
    return Device("disk", name, serial, _read_counters(report), drop_missing(gauges), tuple(_find_failures(report)))


def _read_counters(report: Json) -> dict[str, float]:
    scsi_errors = [
        log.get("total_uncorrected_errors", 0) for log in report.get("scsi_error_counter_log", {}).values()
    ]
    # NVMe's count of error log entries is left out, because many healthy drives add one at every boot.
    counters = {
        "media errors": _lookup(report, NVME_LOG, "media_errors"),
        "reallocated sectors": report.get("scsi_grown_defect_list"),
        "uncorrectable errors": sum(scsi_errors) if scsi_errors else None,
        "logged errors": _lookup(report, "ata_smart_error_log", "summary", "count"),
        "failed self-tests": _lookup(report, "ata_smart_self_test_log", "standard", "error_count_total"),
    }
    for attribute in _ata_attributes(report):
        if attribute["id"] in ATA_COUNTERS:
            counters[ATA_COUNTERS[attribute["id"]]] = _raw_value(attribute)
    return drop_missing(counters)


def _raw_value(attribute: Json) -> int | None:
    # Vendors pack several numbers into the raw value; smartctl's text shows them separately. Use the first one.
    match = re.match(r"\d+", attribute["raw"]["string"])
    return int(match.group()) if match else None


def _wear_percent(report: Json) -> float | None:
    percentages = [
        _lookup(report, NVME_LOG, "percentage_used"),
        report.get("scsi_percentage_used_endurance_indicator"),
    ]
    for attribute in _ata_attributes(report):
        if attribute["name"] in ATA_LIFE_LEFT:
            percentages.append(max(0, 100 - attribute["value"]))
    return next((percent for percent in percentages if percent is not None), None)


def _find_failures(report: Json) -> Iterator[str]:
    if _lookup(report, "smart_status", "passed") is False:
        yield "fails its own health check"
    for attribute in _ata_attributes(report):
        if attribute.get("when_failed") == "now":
            yield f"has reached the failure threshold for {attribute['name']}"
    warning_bits = _lookup(report, NVME_LOG, "critical_warning") or 0
    yield from (warning for bit, warning in enumerate(NVME_WARNINGS) if warning_bits & (1 << bit))


def _ata_attributes(report: Json) -> list[Json]:
    return _lookup(report, "ata_smart_attributes", "table") or []


def _lookup(report: Any, *keys: str) -> Any:
    """Return the value at a path of nested keys; None if a key is missing."""
    for key in keys:
        report = (report or {}).get(key)
    return report
