"""Samples of what smartctl and the kernel say, written by hand after the structure of real answers."""

from pathlib import Path
from typing import Any

Json = dict[str, Any]
SYSFS = {
    "block/md0/md/level": "raid1",
    "block/md0/md/degraded": "0",
    "block/md0/md/raid_disks": "2",
    "block/md0/md/mismatch_cnt": "128",
    "devices/system/edac/mc/mc0/ce_count": "3",
    "devices/system/edac/mc/mc0/ue_count": "0",
    "class/hwmon/hwmon0/name": "coretemp",
    "class/hwmon/hwmon0/temp1_input": "75000",
    "class/hwmon/hwmon0/temp1_crit": "100000",
    "class/hwmon/hwmon0/temp2_input": "127000",
    "class/hwmon/hwmon0/temp2_crit": "0",
    "class/net/eno1/device/vendor": "0x8086",
    "class/net/eno1/statistics/rx_errors": "500",
    "class/net/eno1/carrier_down_count": "1",
}


def write_sysfs(folder: Path, changes: dict[str, str]) -> Path:
    """Write the /sys of a healthy server, with some changes."""
    for name, text in (SYSFS | changes).items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(f"{text}\n")
    return folder


def ata(reallocated: int = 0, pending: int = 0, failing: bool = False, serial: str = "ZA1") -> Json:
    rows = ((5, "Reallocated_Sector_Ct", reallocated, failing), (197, "Current_Pending_Sector", pending, False))
    table = [
        {"id": number, "name": name, "when_failed": "now" if failed else "", "raw": {"string": f"{raw} (0 7)"}}
        for number, name, raw, failed in rows
    ]
    return {
        "serial_number": serial,
        "smart_status": {"passed": not failing},
        "temperature": {"current": 35},
        "ata_smart_attributes": {"table": table},
    }


def nvme(**log: int) -> Json:
    return {
        "serial_number": "S4E",
        "smart_status": {"passed": not log.get("critical_warning")},
        "temperature": {"current": log.get("temperature", 62)},
        "nvme_smart_health_information_log": {"critical_warning": 0, "percentage_used": 3, "media_errors": 0} | log,
    }


def sas(defects: int) -> Json:
    return {"serial_number": "7PH", "smart_status": {"passed": True}, "scsi_grown_defect_list": defects}
