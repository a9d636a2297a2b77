"""Read the state of RAID arrays, memory, temperature sensors and network interfaces from /sys."""

from collections.abc import Iterator
from pathlib import Path

from .device import Device, drop_missing

# Sensors that have no critical temperature often report 0 or thousands of degrees for it.
PLAUSIBLE_LIMITS_C = range(40, 150)


def read_devices(sysfs: Path) -> tuple[Device, ...]:
    """Return all arrays, memory controllers, sensors and network interfaces. ``sysfs`` is normally /sys."""
    return (*_read_arrays(sysfs), *_read_memory(sysfs), *_read_sensors(sysfs), *_read_interfaces(sysfs))


def _read_arrays(sysfs: Path) -> Iterator[Device]:
    for array_folder in sorted(sysfs.glob("block/md*/md")):
        failures = ["is broken"] if _read_text(array_folder / "array_state") == "broken" else []
        if missing_count := _read_number(array_folder / "degraded"):
            rebuilding = ", and is rebuilding" if _read_text(array_folder / "sync_action") == "recover" else ""
            failures.append(
                f"lacks {missing_count} of its {_read_text(array_folder / 'raid_disks')} disks{rebuilding}"
            )
        # On mirrors, mismatches also come from swap and are harmless: see md(4).
        has_parity = _read_text(array_folder / "level") in ("raid4", "raid5", "raid6")
        counters = drop_missing(
            {"mismatched sectors": _read_number(array_folder / "mismatch_cnt") if has_parity else None}
        )
        gauges = drop_missing({"missing disks": missing_count})
        yield Device("array", array_folder.parent.name, counters=counters, gauges=gauges, failures=tuple(failures))


def _read_memory(sysfs: Path) -> Iterator[Device]:
    for controller in sorted(sysfs.glob("devices/system/edac/mc/mc[0-9]*")):
        corrected, uncorrected = _read_number(controller / "ce_count"), _read_number(controller / "ue_count")
        counters = drop_missing({"corrected errors": corrected, "uncorrected errors": uncorrected})
        failures = ("had errors that it could not correct",) if uncorrected else ()
        yield Device("memory", controller.name, counters=counters, failures=failures)


def _read_sensors(sysfs: Path) -> Iterator[Device]:
    """Yield one sensor per chip: the one nearest to its critical temperature. A CPU has a sensor for every core."""
    for chip in sorted(sysfs.glob("class/hwmon/hwmon*")):
        if temperatures := list(_read_temperatures_c(chip)):
            temperature, critical_temperature = min(temperatures, key=_margin_c)
            name = f"{_read_text(chip / 'name')} ({chip.name})"
            yield Device(
                "sensor", name, gauges={"temperature": temperature, "critical temperature": critical_temperature}
            )


def _margin_c(temperatures_c: tuple[int, int]) -> int:
    current_c, critical_c = temperatures_c
    return critical_c - current_c


def _read_temperatures_c(chip: Path) -> Iterator[tuple[int, int]]:
    """Yield the current and the critical temperature of each sensor of a chip."""
    for sensor in chip.glob("temp*_input"):
        millidegrees = _read_number(sensor)
        critical_c = (_read_number(chip / sensor.name.replace("input", "crit")) or 0) // 1000
        if millidegrees is not None and critical_c in PLAUSIBLE_LIMITS_C:
            yield millidegrees // 1000, critical_c


def _read_interfaces(sysfs: Path) -> Iterator[Device]:
    # Only physical interfaces have a `device` link, so this skips bridges, bonds and tunnels.
    for interface in sorted(device_link.parent for device_link in sysfs.glob("class/net/*/device")):
        counters = {
            "receive errors": _read_number(interface / "statistics/rx_errors"),
            "transmit errors": _read_number(interface / "statistics/tx_errors"),
            "link losses": _read_number(interface / "carrier_down_count"),
        }
        yield Device("network card", interface.name, counters=drop_missing(counters))


def _read_text(path: Path) -> str:
    try:
        return path.read_text().strip()
    except OSError:
        return ""


def _read_number(path: Path) -> int | None:
    text = _read_text(path)
    return int(text) if text.isdigit() else None
