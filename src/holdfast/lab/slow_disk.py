"""Throttle the disk of a lab machine: `python -m holdfast.lab.slow_disk VERB LAB HOST`.

- "slow" limits the writes per second. The limit is an additional argument after HOST.
- "show" prints the current limit (0 for none), and the seconds that a small synchronous write took.
- "hang" blocks all writes.
- "hangs" prints "yes" if all writes are blocked, and otherwise "no".
- "free" removes any limit.

The limit applies in the block layer, to all writers of the loop device. A limit on the machine's own control group
would not apply to the file system's journal, which is what a sync waits for.
"""

import time
from collections.abc import Sequence

from holdfast.lab import disk
from holdfast.lab.computer import isolated_argv, run, run_main, run_unchecked
from holdfast.lab.plan import LabError
from holdfast.lab.processes import find_running_machines, machine_directory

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
LIST_IOPS_SCRIPT, LIST_BPS_SCRIPT = (
    f"{MOUNT_SCRIPT}cat blkio.throttle.write_{unit}_device" for unit in ("iops", "bps")
)
# Runs in the machine.
WRITE_SCRIPT = """
dd if=/dev/zero of=/var/lib/holdfast-drill.slow bs=4096 count=1 oflag=dsync status=none
rm --force /var/lib/holdfast-drill.slow
"""
# A file in the machine's directory that lists the throttled device numbers. They must be remembered, because a
# restart may give the machine another loop device.
STATE_FILE = "slow"


def unsupported_reason() -> str:
    """Return the reason why this computer cannot throttle disks, or "" if it can."""
    result = run_unchecked(isolated_argv(MOUNT_SCRIPT))
    return (
        "" if result.returncode == 0 else "this computer cannot throttle disks: it has no cgroup v1 blkio controller"
    )


def throttle_disk(lab: str, host: str, writes_per_s: int) -> None:
    """Throttle the disk of a running machine; 0 writes per second makes it hang. Raises LabError."""
    device = disk.loop_device_number(machine_directory(lab, host))
    if not device:
        raise LabError(f"the disk of {host} is not in use")
    # Record the device first: an unrecorded limit would never be removed.
    (machine_directory(lab, host) / STATE_FILE).write_text(
        "\n".join(sorted({*_throttled_devices(lab, host), device}))
    )
    # A limit of 0 would mean no limit. To hang the disk, allow one byte per second: a block then takes over an hour.
    _set_limits([device], writes_per_s, bytes_per_s=0 if writes_per_s else 1)


def unthrottle_disk(lab: str, host: str) -> bool:
    """Remove all disk limits of a machine and return whether it had any. Raises LabError."""
    devices = _throttled_devices(lab, host)
    if devices:
        _set_limits(devices, writes_per_s=0, bytes_per_s=0)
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
    limits = dict(line.split() for line in run(isolated_argv(LIST_IOPS_SCRIPT)).splitlines())
    started_s = time.monotonic()
    run(["nsenter", f"--target={processes.init}", "--mount", "--root", "--", "sh", "-c", WRITE_SCRIPT])
    return f"{limits.get(device, '0')} {time.monotonic() - started_s:.3f}"


def _throttled_devices(lab: str, host: str) -> list[str]:
    state_file = machine_directory(lab, host) / STATE_FILE
    return state_file.read_text().split() if state_file.exists() else []


def _set_limits(devices: Sequence[str], writes_per_s: int, bytes_per_s: int) -> None:
    run(isolated_argv(LIMIT_SCRIPT, str(writes_per_s), str(bytes_per_s), *devices))


def main(arguments: Sequence[str]) -> str:
    """Run the verb given on the command line and return its output. Raises LabError."""
    verb, lab, host, *options = arguments
    if not machine_directory(lab, host).is_dir():
        return ""
    if verb == "show":
        return measure_disk(lab, host)
    if verb == "hangs":
        byte_limits = run(isolated_argv(LIST_BPS_SCRIPT)).split()
        return "yes" if disk.loop_device_number(machine_directory(lab, host)) in byte_limits else "no"
    if verb == "free":
        unthrottle_disk(lab, host)
    else:
        throttle_disk(lab, host, 0 if verb == "hang" else int(options[0]))
    return ""


if __name__ == "__main__":
    run_main(main)
