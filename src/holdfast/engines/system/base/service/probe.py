"""Collect the facts of the host's probe: units, disks, clock and memory."""

import glob
import json
import os
import re
import time
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from holdfast.host import commands, files, limits, memory
from holdfast.host.collectors import read_json, read_mtimes, read_stdout, read_text, read_unit_states
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER

# Some facts are slow to collect and rarely change. They are cached, because an apply may probe every second.
CACHE_FILE, CACHE_S = "/run/holdfast-base.json", 60
DISK_HISTORY_FILE = Path("/var/lib/holdfast/disk-history.json")
# Matches a line of /proc/PID/maps for a program or library that has been deleted or replaced.
_REPLACED_CODE = re.compile(rb" r-xp .* /usr/.* \(deleted\)$", re.MULTILINE)


def collect(installed_file: str) -> dict[str, str]:
    """Return the facts of this host. Raises HostError while ``installed_file`` is missing."""
    if not Path(installed_file).exists():
        raise HostError("it has not been set up yet")
    state, failed_units = read_stdout("systemctl", "is-system-running"), list[str]()
    if state != "running":
        listing = commands.output(("systemctl", "list-units", "--failed", "--plain", "--no-legend"), FOREVER)
        failed_units = [line.split()[0] for line in listing.splitlines()]
    # systemd reports "starting" until every job that began during the boot has ended, even a long one such as a
    # backup. For this probe the boot is over once multi-user.target is active.
    if state == "starting" and read_unit_states("multi-user.target") == ["active"]:
        state = "running"
    disks = _describe_disks()
    mount_points = [disk.partition(":")[0] for disk in disks.split()]
    return {
        "system": state,
        "failed": " ".join(failed_units),
        "disk": disks,
        **limits.track_shares(DISK_HISTORY_FILE, _measure_disks(mount_points)),
        "tracking": read_stdout("chronyc", "-n", "-c", "tracking"),
        **_read_cached_facts(),
        "memory": f"{memory.read_total_mb()} MB",
        **{f"memory for {layer}": f"{size_mb} MB" for layer, size_mb in memory.read_shares_mb().items()},
    }


def _describe_disks() -> str:
    """Return ``MOUNT:SPACE:INODES:FREE`` for each disk with data; the two middle fields are percentages in use."""
    folders = ("/", "/var/lib", *sorted(glob.glob("/var/lib/*/")), "/var/log", "/boot")  # noqa: PTH207
    table = read_stdout("df", "--block-size=MB", "--output=target,pcent,ipcent,avail,source", *folders)
    disks: dict[str, str] = {}
    for *fields, source in map(str.split, table.replace("%", "").splitlines()[1:]):
        disks.setdefault(source, ":".join(fields[:4]))
    return " ".join(disks.values())


def _measure_disks(mount_points: Iterable[str]) -> dict[str, float]:
    """Return the used share of each disk's space and inodes. The percentages of df are too coarse for a trend."""
    shares = {}
    for mount_point in mount_points:
        with suppress(OSError, ZeroDivisionError):
            usage = os.statvfs(mount_point)
            used_blocks = usage.f_blocks - usage.f_bfree
            shares[f"disk {mount_point}"] = used_blocks / (used_blocks + usage.f_bavail)
            shares[f"inodes of {mount_point}"] = 1 - usage.f_ffree / usage.f_files
    return shares


def _read_cached_facts() -> dict[str, str]:
    cached_at = read_mtimes(CACHE_FILE).get(CACHE_FILE, 0)
    sshd_changed_at = max(read_mtimes("/etc/ssh/sshd_config*").values(), default=0)
    if sshd_changed_at < cached_at and 0 <= time.time() - cached_at < CACHE_S:
        return dict(read_json(CACHE_FILE))
    facts = {
        "container": read_stdout("systemd-detect-virt", "--container"),
        # The effective value, whichever file sets it.
        "ssh passwords": "".join(re.findall(r"(?mi)^passwordauthentication (.*)", read_stdout("sshd", "-T"))),
        "outdated services": str(len(_find_outdated_services())),
    }
    codename = "".join(re.findall(r"VERSION_CODENAME=(\w+)", read_text("/etc/os-release") or ""))
    # The third column is the codename of a Debian release, and the sixth is the date on which its support ends.
    for line in (read_text("/usr/share/distro-info/debian.csv") or "").splitlines():
        if len(columns := line.split(",")) > 5 and columns[2] == codename and columns[5]:
            days_left = int((datetime.fromisoformat(columns[5]).timestamp() - time.time()) / 86400)
            facts["days until Debian's support for this release ends"] = str(days_left)
    with suppress(OSError):
        files.replace(Path(CACHE_FILE), json.dumps(facts))
    return facts


def _find_outdated_services() -> set[str]:
    """Return Holdfast's services that still run a program or library which an update has replaced."""
    own_units, outdated = set((read_text("/var/lib/holdfast/units") or "").split()), set[str]()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            units = own_units.intersection(re.findall(r"[^/]+\.service", (process / "cgroup").read_text()))
            maps = (process / "maps").read_bytes() if units else b""
            if b"(deleted)" in maps and _REPLACED_CODE.search(maps):
                outdated |= units
    return outdated
