"""From what devices say, day after day, to what an operator reads."""

import json
from collections.abc import Sequence
from pathlib import Path

import pytest
from rich.console import Console

from holdfast.core.contract.probes import Reading, State
from holdfast.core.status.output import StatusView
from holdfast.core.status.status import Status, derive_status
from holdfast.engines.metrics.prometheus.service.members import format_metrics
from holdfast.engines.system.hardware.readings import read_report
from holdfast.engines.system.hardware.service import history, smart, sysfs
from holdfast.engines.system.hardware.service.device import Device
from tests.support.device_samples import Json, ata, nvme, sas, write_sysfs
from tests.support.layouts import design

DISK = smart.parse_disk("sda", ata())


def after(*days: Sequence[Device], age_s: int = 0) -> Reading:
    kept: list[history.Snapshot] = []
    for day, devices in enumerate(days):
        now_s = day * history.DAY_S
        kept = history.add_snapshot(kept, history.take_snapshot(devices, now_s))
    report = json.loads(json.dumps(history.build_report(days[-1], kept, now_s)))
    return read_report({"virtualization": {"stdout": "none\n"}, "now": now_s + age_s, "report": report})


def disk_after(*days: Json) -> Reading:
    return after(*([smart.parse_disk("sda", each)] for each in days))


@pytest.mark.parametrize(
    ("days", "warning"),
    [
        ([ata(8), ata(11)], "disk sda (serial ZA1) has more reallocated sectors (+3 within a week, now 11)"),
        ([ata(pending=8)], "has pending sectors (8)"),
        ([nvme(media_errors=7)], "has media errors (7)"),
        ([sas(0), sas(2)], "has more reallocated sectors"),
        ([nvme(), nvme(media_errors=7)], "has more media errors"),
        ([nvme(percentage_used=90)], "has used 90 %"),
        ([nvme(percentage_used=50 + day // 2) for day in range(21)], "worn out in about 80 days"),
        ([nvme(temperature=71)], "is at 71 °C"),
        ([ata(), {}], "1 of last week's disks can no longer be read"),
    ],
)
def test_a_disk_that_still_passes_its_own_check_warns(days: list[Json], warning: str) -> None:
    reading = disk_after(*days)
    assert reading.state is State.OK
    assert warning in reading.warning


@pytest.mark.parametrize(
    "days",
    [
        pytest.param([ata(8)] * 9, id="old errors"),
        pytest.param([ata(0), *[ata(8)] * 8], id="a quiet week"),
        pytest.param([ata(0), ata(8), ata(0, serial="other")], id="a replacement"),
        pytest.param([*[nvme(percentage_used=88)] * 7, nvme(percentage_used=89)], id="one step of wear"),
    ],
)
def test_no_false_alarm(days: list[Json]) -> None:
    reading = disk_after(*days)
    assert (reading.state_label, reading.warning) == ("ok", "")


@pytest.mark.parametrize(
    ("answer", "reason"),
    [(ata(1975, failing=True), "Reallocated_Sector_Ct"), (nvme(critical_warning=8), "read-only")],
)
def test_a_failing_disk_is_degraded(answer: Json, reason: str) -> None:
    reading = disk_after(answer)
    assert reading.state is State.DEGRADED
    assert reason in reading.reason


@pytest.mark.parametrize(
    ("file", "text", "state", "words"),
    [
        ("block/md0/md/degraded", "1", "degraded", "array md0 lacks 1 of its 2 disks"),
        ("block/md0/md/level", "raid5", "ok", "mismatched sectors (128)"),
        ("devices/system/edac/mc/mc0/ue_count", "1", "degraded", "memory mc0 had errors"),
        ("devices/system/edac/mc/mc0/ce_count", "40", "ok", "corrected errors (+37"),
        ("class/hwmon/hwmon0/temp1_input", "96000", "ok", "coretemp (hwmon0) is at 96 °C"),
        ("class/net/eno1/statistics/rx_errors", "900", "ok", "eno1 has more receive errors (+400"),
    ],
)
def test_what_the_kernel_tells(tmp_path: Path, file: str, text: str, state: str, words: str) -> None:
    well, sick = ((DISK, *sysfs.read_devices(write_sysfs(tmp_path, changes))) for changes in ({}, {file: text}))
    assert after(well).reason == after(well).warning == ""
    reading = after(well, sick)
    assert reading.state_label == state
    assert words in reading.reason + reading.warning


def test_a_reboot_hides_no_growth() -> None:
    days = ([Device("memory", "mc0", counters={"corrected errors": count})] for count in (100, 108, 0, 8))
    assert "+16" in after(*days).warning


def test_what_is_not_seen_is_not_healthy() -> None:
    assert after([DISK], age_s=3600).state is State.UNKNOWN
    assert disk_after({}).state_label == "unavailable"
    assert after([DISK]).reason == "not available here: memory, sensor, network card"


def test_values_become_metrics() -> None:
    clock = Device("clock", gauges={"offset in seconds": 2e-05, "drift in ppm": -300.0})
    reading = after([smart.parse_disk("nvme0", nvme()), clock])
    assert reading.warning == "clock drifts by -300 ppm"
    lines = "".join(format_metrics({"hardware": reading}, {"hardware": False}))
    for end in ('media errors"} 0', 'share of rated writes (disk nvme0)"} 0.03', 'in seconds"} 0.00002'):
        assert f"{end}\n" in lines


def status_with(reading: Reading) -> Status:
    made = design("data")
    return derive_status(
        made, {each: reading if each.component == "hardware" else Reading(State.OK) for each in made.members}
    )


@pytest.mark.parametrize("width", [50, 120])
def test_a_guest_is_not_called_healthy_but_its_cluster_is(width: int) -> None:
    status, console = status_with(read_report({"virtualization": {"stdout": "kvm\n"}})), Console(width=width)
    assert status.health == "healthy"
    assert {each["state"] for each in status.as_json()["members"] if each["component"] == "hardware"} == {
        "unavailable"
    }
    with console.capture() as shown:
        console.print(StatusView(status))
    (row,) = (line for line in shown.get().splitlines() if "hardware" in line)
    assert "not available here" in row
    assert "●" not in row


def test_a_cluster_with_a_failing_disk_still_serves() -> None:
    status = status_with(disk_after(ata(failing=True)))
    assert (status.health, status.serving) == ("degraded", True)
