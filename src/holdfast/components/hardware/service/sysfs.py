"""Read the state of RAID arrays, memory, temperature sensors and network interfaces from /sys."""

from collections.abc import Iterator
from pathlib import Path

from .device import Device, drop_missing

# Sensors without a limit often give 0, or thousands of degrees.
PLAUSIBLE_LIMITS_C = range(40, 150)


def read_devices(sys: Path) -> tuple[Device, ...]:
    """Return all arrays, memory controllers, sensors and network interfaces. ``sys`` is the mount point of sysfs."""
    return (*_read_arrays(sys), *_read_memory(sys), *_read_sensors(sys), *_read_interfaces(sys))


def _read_arrays(sys: Path) -> Iterator[Device]:
    for md in sorted(sys.glob("block/md*/md")):
        failures = ["is broken"] if _read_text(md / "array_state") == "broken" else []
        if missing := _read_number(md / "degraded"):
            rebuilding = ", and is rebuilding" if _read_text(md / "sync_action") == "recover" else ""
            failures.append(f"lacks {missing} of its {_read_text(md / 'raid_disks')} disks{rebuilding}")
        # On mirrors, mismatches also come from swap and are harmless: see md(4).
        parity = _read_text(md / "level") in ("raid4", "raid5", "raid6")
        counters = drop_missing({"mismatched sectors": _read_number(md / "mismatch_cnt") if parity else None})
        gauges = drop_missing({"missing disks": missing})
        yield Device("array", md.parent.name, counters=counters, gauges=gauges, failures=tuple(failures))


def _read_memory(sys: Path) -> Iterator[Device]:
    for controller in sorted(sys.glob("devices/system/edac/mc/mc[0-9]*")):
        corrected, uncorrected = _read_number(controller / "ce_count"), _read_number(controller / "ue_count")
        counters = drop_missing({"corrected errors": corrected, "uncorrected errors": uncorrected})
        failures = ("had errors that it could not correct",) if uncorrected else ()
        yield Device("memory", controller.name, counters=counters, failures=failures)


def _read_sensors(sys: Path) -> Iterator[Device]:
    """Yield one sensor for each chip, the one nearest to its limit: a processor has one for every core."""
    for chip in sorted(sys.glob("class/hwmon/hwmon*")):
        if temperatures := list(_read_temperatures_c(chip)):
            temperature, critical = max(temperatures, key=lambda pair: pair[0] - pair[1])
            name = f"{_read_text(chip / 'name')} ({chip.name})"
            yield Device("sensor", name, gauges={"temperature": temperature, "critical temperature": critical})


def _read_temperatures_c(chip: Path) -> Iterator[tuple[int, int]]:
    for sensor in chip.glob("temp*_input"):
        temperature, critical = _read_number(sensor), _read_number(chip / sensor.name.replace("input", "crit"))
        if temperature is not None and critical is not None and critical // 1000 in PLAUSIBLE_LIMITS_C:
            yield temperature // 1000, critical // 1000


def _read_interfaces(sys: Path) -> Iterator[Device]:
    # Bridges, bonds and tunnels have no device.
    for interface in sorted(device_link.parent for device_link in sys.glob("class/net/*/device")):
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
