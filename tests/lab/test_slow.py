"""A server ten to twenty times slower than the others is set up all the same, and nothing false is said of it."""

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from holdfast.testing.lab import freezer
from holdfast.testing.lab.computer import MOUNT_CGROUPS, PRIVATE_MOUNTS
from tests.support.lab.cluster import LabCluster, Status, describe, lab_cluster, spec_of
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

SLOW = "c"
# Arguments: the machine's control group, and for how many seconds it stands still after each 10 ms. Not by a quota:
# the lab's hierarchy may have no cpu controller.
STUTTER = f"""{MOUNT_CGROUPS}
cd "/sys/fs/cgroup/$1"
ssh=$(find . -name ssh.service)
# A login is spared: its seccomp filter kills it for the system call that is restarted after a freeze.
logs_in() {{
    while read -r pid; do
        read -r name < "/proc/$pid/comm" && [ "$name" = sshd-auth ] && return
    done < "$ssh/cgroup.procs"
    false
}} 2>/dev/null
while :; do
    logs_in || {{ echo 1 > cgroup.freeze; sleep "$2"; }}
    echo 0 > cgroup.freeze; sleep 0.01
done
"""
# What these tell of does not change when a machine is slow. Services may really suffer, and fail over.
UNTOUCHED = ("firewall", "pki")


@contextmanager
def slowed(cluster: LabCluster, times: int) -> Iterator[None]:
    """Let the slow machine run for only one part in so many of the time."""
    name = cluster.lab.plan.name
    words = ("holdfast-lab", freezer.machine_cgroup(name, SLOW), f"{(times - 1) / 100}")
    with subprocess.Popen([*PRIVATE_MOUNTS, "sh", "-c", STUTTER, *words]) as stutter:
        try:
            yield
            assert stutter.poll() is None, "the machine was not slow all the time"
        finally:
            stutter.kill()
            stutter.wait()
            freezer.run_freezer("thaw", name, SLOW)


def assert_nothing_false(status: Status) -> None:
    for each in (each for each in status["members"] if each["host"] == SLOW):
        if each["component"] in UNTOUCHED:
            assert each["state"] in ("ok", "unknown"), describe(status)
        if "timed out:" in each["reason"] or "timed out after" in each["reason"]:
            assert each["state"] == "unknown", describe(status)


def test_a_very_slow_server_is_set_up_and_nothing_false_is_said_of_it(tmp_path: Path, measured: Measured) -> None:
    if why := freezer.unsupported_reason():
        pytest.skip(why)
    with lab_cluster(tmp_path, spec_of("slow", "10.89.7")) as cluster:
        with slowed(cluster, 10):
            begun = time.monotonic()
            cluster.holdfast("apply", "-y", "--timeout", "600", timeout_s=1800)
            measured("applied with one server ten times slower (s)", time.monotonic() - begun)
            cluster.healthy(300)
            assert cluster.data("plan")["changes"] == []
        with slowed(cluster, 20):
            for _ in range(3):
                assert_nothing_false(cluster.status())
        cluster.healthy(300)

        # A service that hangs on a server of usual speed is still found, and by its cause.
        cluster.inside(SLOW, "systemctl", "kill", "--signal=STOP", "app")
        status = cluster.status()
        cluster.inside(SLOW, "systemctl", "kill", "--signal=CONT", "app")
        (app,) = (each for each in status["members"] if each["name"] == f"app@{SLOW}")
        assert (status["health"], app["state"]) == ("degraded", "unknown"), describe(status)
        assert "SIGSTOP" in app["reason"]
        assert "timed out" in app["reason"]
