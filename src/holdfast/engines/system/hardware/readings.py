"""Judge a server's hardware from the report on its devices, which `service/history.py` builds."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.warnings import Code, Warnings, by_code

Device = Mapping[str, Any]

# A report is stale at this age: three intervals of the timer that writes it.
STALE_S = 1800
# The number of new errors per week that is normal for a healthy device. Counters not listed here tolerate none.
TOLERATED_WEEKLY_ERRORS = {"corrected errors": 10, "receive errors": 100, "transmit errors": 100, "link losses": 10}
# These counters mean that data cannot be read now, so they cause a warning even if they do not grow.
ALWAYS_WARN_COUNTERS = ("pending sectors", "mismatched sectors")
# These counters show past damage, which is tolerated as long as it does not spread. That cannot be judged during a
# disk's first week in this host, so in that week any count above zero causes a warning.
DAMAGE_COUNTERS = ("reallocated sectors", "uncorrectable errors", "media errors")
# An SSD causes a warning once it has used this share of its rated writes, or will wear out within this many days.
WORN_PERCENT, WORN_WITHIN_DAYS = 90, 90
# Most disks are specified up to 60 °C, most SSDs up to 70 °C. A device that reports its own critical temperature
# causes a warning MARGIN_C below that temperature.
HOT_DISK_C, HOT_SSD_C, MARGIN_C = 60, 70, 5
# A healthy clock drifts by less than 100 ppm.
DRIFT_MAX_PPM = 200
# Every server has these kinds of devices. If no device of a kind can be read, the kind is listed as not available.
EXPECTED_KINDS = ("disk", "memory", "sensor", "network card")

_REPLACE_REMEDY = (
    "check the backups (holdfast backup check), move the leaders off this host (holdfast switchover), "
    "then replace the failing device"
)
_JOURNAL_REMEDY = "on that host: journalctl -u holdfast-hardware"


def read_report(answer: Answer) -> Reading:
    """Read the report of a physical host. A virtual host has no devices to examine."""
    if (virtualization := answer["virtualization"]["stdout"].strip()) not in ("none", ""):
        return _make_unavailable_reading(f"this host is virtual ({virtualization})", {}, {})
    if not (report := answer["report"]):
        return Reading(State.UNKNOWN, reason="there is no report yet", remedy=_JOURNAL_REMEDY)
    if (age_s := answer["now"] - report["at_s"]) > STALE_S:
        return Reading(
            State.UNKNOWN, reason=f"the last report is {age_s / 60:.0f} minutes old", remedy=_JOURNAL_REMEDY
        )
    return _judge_devices(report["devices"], report["disks_gone"])


def _make_unavailable_reading(reason: str, facts: Mapping[str, str], warnings: Warnings) -> Reading:
    return Reading(State.OK, reason=f"not available here: {reason}", facts=facts, warnings=warnings, available=False)


def _judge_devices(devices: Sequence[Device], missing_disk_count: int) -> Reading:
    facts = {name: text for device in devices for name, text in _device_facts(device)}
    coded_warnings = []
    for device in devices:
        if symptoms := list(_find_symptoms(device)):
            coded_warnings.append((Code.DEVICE_FAILING, _describe_device(device, symptoms)))
    if missing_disk_count:
        coded_warnings.append((Code.DISK_MISSING, f"{missing_disk_count} of last week's disks can no longer be read"))
    warnings = by_code(coded_warnings)
    if failures := [_describe_device(device, device["failures"]) for device in devices if device["failures"]]:
        return Reading(
            State.DEGRADED, reason="; ".join(failures), facts=facts, warnings=warnings, remedy=_REPLACE_REMEDY
        )
    readable_kinds = {device["kind"] for device in devices if not device["unreadable"]}
    if "disk" not in readable_kinds:
        return _make_unavailable_reading("no disk gives SMART data", facts, warnings)
    unavailable_names = [kind for kind in EXPECTED_KINDS if kind not in readable_kinds]
    unavailable_names += [_device_name(device) for device in devices if device["unreadable"]]
    reason = f"not available here: {', '.join(unavailable_names)}" if unavailable_names else ""
    return Reading(State.OK, reason=reason, facts=facts, warnings=warnings)


def _find_symptoms(device: Device) -> Iterator[str]:
    gauges, days_left = device["gauges"], device["days_left"]
    for name, count in device["counters"].items():
        if device["growth"][name] > TOLERATED_WEEKLY_ERRORS.get(name, 0):
            yield f"has more {name} (+{device['growth'][name]} within a week, now {count})"
        elif count and (name in ALWAYS_WARN_COUNTERS or (name in DAMAGE_COUNTERS and device["new"])):
            yield f"has {name} ({count})"
    if gauges.get("wear", 0) >= WORN_PERCENT:
        yield f"has used {gauges['wear']} % of its rated writes"
    if days_left and days_left <= WORN_WITHIN_DAYS:
        yield f"will be worn out in about {days_left} days"
    if gauges.get("temperature", 0) >= _temperature_limit_c(gauges):
        yield f"is at {gauges['temperature']} °C"
    if abs(gauges.get("drift in ppm", 0)) > DRIFT_MAX_PPM:
        yield f"drifts by {gauges['drift in ppm']:.0f} ppm"


def _temperature_limit_c(gauges: Mapping[str, float]) -> float:
    if "critical temperature" in gauges:
        return gauges["critical temperature"] - MARGIN_C
    is_ssd = "wear" in gauges
    return HOT_SSD_C if is_ssd else HOT_DISK_C


def _device_facts(device: Device) -> Iterator[tuple[str, str]]:
    """Yield (name, value) pairs for `Reading.facts`.

    Numeric facts are exported as metrics. If a name begins with "share of", monitoring also forecasts its value.
    """
    name = _device_name(device)
    for metric, value in (device["counters"] | device["gauges"]).items():
        # Format the value without an exponent, or it would not be recognised as a number.
        yield f"{name}: {metric}", f"{value:f}".rstrip("0").rstrip(".")
    if "wear" in device["gauges"]:
        yield f"share of rated writes ({name})", f"{device['gauges']['wear'] / 100:.2f}"
    if device["days_left"] is not None:
        yield f"{name}: days until worn out", str(device["days_left"])
    if device["unreadable"]:
        yield name, device["unreadable"]


def _device_name(device: Device) -> str:
    return f"{device['kind']} {device['name']}".strip()


def _describe_device(device: Device, findings: Sequence[str]) -> str:
    # The technician who swaps a disk needs its serial number.
    serial = f" (serial {device['serial']})" if device["serial"] else ""
    return f"{_device_name(device)}{serial} {' and '.join(findings)}"
