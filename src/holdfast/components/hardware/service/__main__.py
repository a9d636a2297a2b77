"""hardware REPORT: examine all devices once, and write the report. The history lies beside it."""

import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from holdfast.host import commands, records
from holdfast.host.errors import Failed

from . import history, smart, sysfs
from .device import Device

# A healthy disk answers within a second; the kernel gives a command 30.
TIMEOUT_S = 45
UNANSWERED = (OSError, ValueError, LookupError, Failed)


def output(*argv: str) -> str:
    """Return a command's output. Raises Failed only if there is none: smartctl's exit code tells of the disk."""
    done = commands.run(argv, TIMEOUT_S)
    return done.stdout or done.checked()


def disks() -> Iterator[Device]:
    """Yield every disk that smartctl finds, also behind MegaRAID controllers."""
    try:
        found = json.loads(output("smartctl", "--json", "--scan-open")).get("devices", ())
    except UNANSWERED as error:
        yield Device("disk", unreadable=str(error))
        return
    for each in found:
        path, kind = each["name"], each["type"]
        # Disks behind a controller share its path, and differ in their type: "megaraid,3".
        name = path.removeprefix("/dev/") + (f" {kind}" if "," in kind else "")
        try:
            yield smart.disk(name, json.loads(output("smartctl", "--json", "--all", "--device", kind, path)))
        except UNANSWERED as error:
            yield Device("disk", name, unreadable=str(error))


def clock() -> Device:
    """Return how far the clock is off, and how fast it would drift without chrony."""
    try:
        fields = output("chronyc", "-n", "-c", "tracking").split(",")
        return Device("clock", gauges={"offset in seconds": float(fields[4]), "drift in ppm": float(fields[7])})
    except UNANSWERED:
        return Device("clock", unreadable="chrony does not answer")


def main(report: Path) -> None:
    """Examine, and write. A history that a power cut has damaged starts again."""
    devices, now_s = (*disks(), *sysfs.devices(Path("/sys")), clock()), time.time()
    kept = report.with_name("history.json")
    before: list[Any] = records.read_or(list[Any], kept, [])
    after = history.extended(before, history.snapshot(devices, now_s))
    if after != before:
        records.write(kept, after)
    records.write(report, history.report(devices, after, now_s))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
