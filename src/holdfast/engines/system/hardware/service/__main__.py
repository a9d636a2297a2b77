"""hardware REPORT: examine all devices once, and write the report to the file REPORT.

The history of earlier measurements is stored in the same directory.
"""

import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from holdfast.host import commands, records
from holdfast.host.errors import HostError

from . import history, smart, sysfs
from .device import Device

# Longer than the kernel's own timeout for a disk command, which is 30 s. A healthy disk answers within a second.
TIMEOUT_S = 45
QUERY_ERRORS = (OSError, ValueError, LookupError, HostError)


def read_stdout(*argv: str) -> str:
    """Return a command's stdout. Raises HostError if the command fails without any output.

    The exit code alone is not an error, because smartctl uses it to report the health of the disk.
    """
    result = commands.run(argv, TIMEOUT_S)
    return result.stdout or result.stdout_or_raise()


def read_disks() -> Iterator[Device]:
    """Yield every disk that smartctl finds, including those behind MegaRAID controllers."""
    try:
        scanned_disks = json.loads(read_stdout("smartctl", "--json", "--scan-open")).get("devices", ())
    except QUERY_ERRORS as error:
        yield Device("disk", unreadable=str(error))
        return
    for scanned_disk in scanned_disks:
        path, device_type = scanned_disk["name"], scanned_disk["type"]
        # Disks behind a controller all have the controller's path. They differ in their type, such as "megaraid,3".
        name = path.removeprefix("/dev/") + (f" {device_type}" if "," in device_type else "")
        try:
            yield smart.parse_disk(
                name, json.loads(read_stdout("smartctl", "--json", "--all", "--device", device_type, path))
            )
        except QUERY_ERRORS as error:
            yield Device("disk", name, unreadable=str(error))


def read_clock() -> Device:
    """Return how far the clock is off, and how fast it would drift without chrony."""
    try:
        tracking_fields = read_stdout("chronyc", "-n", "-c", "tracking").split(",")
        offset_s, drift_ppm = float(tracking_fields[4]), float(tracking_fields[7])
        return Device("clock", gauges={"offset in seconds": offset_s, "drift in ppm": drift_ppm})
    except QUERY_ERRORS:
        return Device("clock", unreadable="chrony does not answer")


def main(report_file: Path) -> None:
    """Examine the devices, and write the report. If a power cut has damaged the history, start a new one."""
    devices = (*read_disks(), *sysfs.read_devices(Path("/sys")), read_clock())
    now_s = time.time()
    history_file = report_file.with_name("history.json")
    old_history: list[Any] = records.read_or(list[Any], history_file, [])
    new_history = history.add_snapshot(old_history, history.take_snapshot(devices, now_s))
    if new_history != old_history:
        records.write(history_file, new_history)
    records.write(report_file, history.build_report(devices, new_history, now_s))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
