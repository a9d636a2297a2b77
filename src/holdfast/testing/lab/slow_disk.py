"""Throttle the disk of a lab machine: `python -m holdfast.testing.lab.slow_disk VERB LAB HOST`.

- "slow" limits the writes per second. The limit is an additional argument after HOST.
- "show" prints the current limit (0 for none), and the seconds that a small synchronous write took.
- "hang" blocks all writes.
- "hangs" prints "yes" if all writes are blocked, and otherwise "no".
- "free" removes any limit.

With cgroup v1, the limit is set in the root cgroup, so it applies to all writers of the loop device. With cgroup v2,
the root allows no limits, so the limit is set on the machine's cgroup. It applies to the machine's data, but not to
the file system's journal, which a kernel thread writes. A sync then counts as one write instead of about three.
"""

import re
import time
from collections.abc import Sequence
from pathlib import Path

from holdfast.testing.lab import disk
from holdfast.testing.lab.computer import (
    CGROUPS,
    is_systemd_host,
    isolated_argv,
    run,
    run_main,
    run_unchecked,
    script_argv,
)
from holdfast.testing.lab.freezer import machine_cgroup
from holdfast.testing.lab.memory import JOIN_CGROUP_SCRIPT
from holdfast.testing.lab.plan import LabError
from holdfast.testing.lab.processes import find_running_machines, machine_directory

# Runs in a private mount namespace: on some computers the blkio cgroup hierarchy is mounted elsewhere, or not at all.
MOUNT_SCRIPT = """
set -eu
while umount -l /sys/fs/cgroup 2>/dev/null; do :; done
mount -t cgroup -o blkio blkio /sys/fs/cgroup
cd /sys/fs/cgroup
test -f blkio.throttle.write_iops_device
"""
# Arguments: writes per second, bytes per second (0: no limit), then device numbers such as "7:1".
LIMIT_SCRIPT = f"""{MOUNT_SCRIPT}
writes=$1 bytes=$2
shift 2
for number; do
  echo "$number $writes" >blkio.throttle.write_iops_device
  echo "$number $bytes" >blkio.throttle.write_bps_device
done
"""
# Argument: "iops" or "bps".
LIST_SCRIPT = f'{MOUNT_SCRIPT}cat "blkio.throttle.write_$1_device"'
# Runs in the machine.
WRITE_SCRIPT = """
dd if=/dev/zero of=/var/lib/holdfast-drill.slow bs=4096 count=1 oflag=dsync status=none
rm --force /var/lib/holdfast-drill.slow
"""
# A file in the machine's directory that lists the throttled device numbers. They must be remembered, because a
# restart may give the machine another loop device.
STATE_FILE = "slow"
# The lowest limit that the kernel accepts. Writing one block then takes half an hour, so the disk seems to hang.
HANGING_BYTES_PER_S = 2


def unsupported_reason() -> str:
    """Return the reason why this computer cannot throttle disks, or "" if it can."""
    if _has_io_controller():
        return "" if is_systemd_host() else "with cgroup v2, this computer can throttle disks only under systemd"
    result = run_unchecked(isolated_argv(MOUNT_SCRIPT))
    return "" if result.returncode == 0 else "this computer cannot throttle disks: it has no cgroup I/O controller"


def _has_io_controller() -> bool:
    """Return whether cgroup v2 controls I/O. If so, the v1 hierarchy must not be mounted."""
    controllers_file = CGROUPS / "cgroup.controllers"
    return controllers_file.exists() and "io" in controllers_file.read_text().split()


def _find_io_max(lab: str, host: str) -> Path | None:
    """Return the file with a machine's cgroup v2 limits, or None if the machine is off."""
    cgroup = machine_cgroup(lab, host)
    return CGROUPS / cgroup / "io.max" if cgroup else None


def throttle_disk(lab: str, host: str, writes_per_s: int) -> None:
    """Throttle the disk of a running machine. If ``writes_per_s`` is 0, all writes hang. Raises LabError."""
    device = disk.loop_device_number(machine_directory(lab, host))
    if not device:
        raise LabError(f"the disk of {host} is not in use")
    # Record the device first: an unrecorded limit would never be removed.
    (machine_directory(lab, host) / STATE_FILE).write_text(
        "\n".join(sorted({*_throttled_devices(lab, host), device}))
    )
    _set_limits(lab, host, [device], writes_per_s, bytes_per_s=0 if writes_per_s else HANGING_BYTES_PER_S)


def unthrottle_disk(lab: str, host: str) -> bool:
    """Remove all disk limits of a machine and return whether it had any. Raises LabError."""
    devices = _throttled_devices(lab, host)
    if devices:
        _set_limits(lab, host, devices, writes_per_s=0, bytes_per_s=0)
        (machine_directory(lab, host) / STATE_FILE).unlink(missing_ok=True)
    return bool(devices)


def unthrottle_all(lab: str, hosts: Sequence[str]) -> list[str]:
    """Remove the disk limits of all ``hosts`` and return a description of each fault undone. Raises LabError."""
    return [f"slow disk of {host}" for host in hosts if unthrottle_disk(lab, host)]


def measure_disk(lab: str, host: str) -> str:
    """Return the disk's limit and the seconds that a small write takes; "" if the machine is off. Raises LabError."""
    device, processes = disk.loop_device_number(machine_directory(lab, host)), find_running_machines(lab).get(host)
    if not device or processes is None or processes.init is None:
        return ""
    writes_per_s = _read_limit(lab, host, "iops")
    # A limit of cgroup v2 applies only to the processes in the machine's cgroup.
    io_max = _find_io_max(lab, host) if _has_io_controller() else None
    join_argv = script_argv(JOIN_CGROUP_SCRIPT, str(io_max.with_name("supervisor"))) if io_max else ()
    started_s = time.monotonic()
    run([*join_argv, "nsenter", f"--target={processes.init}", "--mount", "--root", "--", "sh", "-c", WRITE_SCRIPT])
    return f"{writes_per_s} {time.monotonic() - started_s:.3f}"


def _throttled_devices(lab: str, host: str) -> list[str]:
    state_file = machine_directory(lab, host) / STATE_FILE
    return state_file.read_text().split() if state_file.exists() else []


def _set_limits(lab: str, host: str, devices: Sequence[str], writes_per_s: int, bytes_per_s: int) -> None:
    """Set both limits of a machine's devices; 0 means no limit."""
    if not _has_io_controller():
        run(isolated_argv(LIMIT_SCRIPT, str(writes_per_s), str(bytes_per_s), *devices))
    elif io_max := _find_io_max(lab, host):
        for device in devices:
            io_max.write_text(f"{device} wiops={writes_per_s or 'max'} wbps={bytes_per_s or 'max'}")


def _read_limit(lab: str, host: str, unit: str) -> int:
    """Return the limit on a machine's writes in the unit "iops" or "bps", or 0 if it has none."""
    if not _has_io_controller():
        limits = dict(line.split() for line in run(isolated_argv(LIST_SCRIPT, unit)).splitlines())
        return int(limits.get(disk.loop_device_number(machine_directory(lab, host)), 0))
    io_max = _find_io_max(lab, host)
    match = re.search(rf"\bw{unit}=(\d+)", io_max.read_text()) if io_max else None
    return int(match[1]) if match else 0


def main(arguments: Sequence[str]) -> str:
    """Run the verb given on the command line and return its output. Raises LabError."""
    verb, lab, host, *options = arguments
    if not machine_directory(lab, host).is_dir():
        return ""
    if verb == "show":
        return measure_disk(lab, host)
    if verb == "hangs":
        # Only a hanging disk has a limit in bytes per second.
        return "yes" if _read_limit(lab, host, "bps") else "no"
    if verb == "free":
        unthrottle_disk(lab, host)
    else:
        throttle_disk(lab, host, 0 if verb == "hang" else int(options[0]))
    return ""


if __name__ == "__main__":
    run_main(main)
