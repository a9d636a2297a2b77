"""Servers with Debian's own kernel, cloud-init, AppArmor and cgroup v2. They are emulated, so no time is judged."""

import json
import shutil
import subprocess
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from holdfast.core.contract.context import TUNNEL_INTERFACE
from holdfast.host.waiting import wait_until
from holdfast.testing.lab.plan import LabPlan, MachinePlan
from tests.support.lab.cluster import IGNORED, LabCluster, describe
from tests.support.lab.emulated import KERNEL, Emulated, emulated, write_ssh_key
from tests.support.lab.measurements import Measured
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

NETWORK = "10.132.0"
# b has no layer: it is the other end of the tunnel, and leaves the processors to a. The application does without the
# database: emulated, the shop's health checks take so much processor time that apt times out.
SPEC = f"""
name: kernel
wireguard: true
time_servers: [{NETWORK}.1]
ssh: {{key: key}}
hosts: {{a: {{public: {NETWORK}.11}}, b: {{public: {NETWORK}.12}}}}
layers:
  edge: {{hosts: [a]}}
  app: {{hosts: [a], source: well, command: python3 well.py, database: none}}
  database: {{hosts: [a]}}
"""
ONE_SERVER = f"""
name: kernel
time_servers: [{NETWORK}.1]
ssh: {{key: key}}
hosts: {{a: {NETWORK}.11}}
layers:
  backup: {{}}
"""
# All engines at once would be too much for an emulated server.
LIMITED_SPECS = {
    "postgres": f"""{ONE_SERVER}\
  edge: {{}}
  app: {{source: well, command: python3 well.py, database: none}}
  database: {{}}
  logs: {{}}
""",
    "mariadb": f"""{ONE_SERVER}\
  edge: {{vip: {NETWORK}.100}}
  app: {{source: well, command: python3 well.py, database: none, cache: none, files: [uploads]}}
  database: {{engine: galera}}
  cache: {{}}
  files: {{}}
  metrics: {{}}
""",
}
# Prints "UNIT MemoryMax MemoryPeak TasksMax TasksPeak" for each running service that has a memory limit.
LIST_PEAKS = """
cd /sys/fs/cgroup/system.slice
for unit in *.service; do
  [ "$(cat "$unit/memory.max")" = max ] ||
    echo "$unit" $(cd "$unit" && cat memory.max memory.peak pids.max pids.peak)
done
"""
# Prints the kernel's reports of processes that were killed or could not be created.
LIST_LIMIT_HITS = "journalctl -q _TRANSPORT=kernel | grep -E 'oom-kill|fork rejected' || echo none"
STEP_S, WHOLE_S = 1200, 7200
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


@pytest.fixture
def servers(request: pytest.FixtureRequest, tmp_path: Path) -> LabCluster:
    shutil.copytree(ROOT / "tests/data/well", tmp_path / "well", ignore=IGNORED)
    return LabCluster(tmp_path, getattr(request, "param", SPEC))


@pytest.fixture
def machines(servers: LabCluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Emulated]:
    public_key, design = write_ssh_key(servers.folder), servers.design
    hosts = tuple(MachinePlan(host.name, host.public or host.address) for host in design.spec.hosts)
    plan = LabPlan("kernel", f"{NETWORK}.0/24", hosts, design.packages(), public_key, reserved=())
    plan = replace(plan, commands=design.package_only_commands())
    with emulated(plan, tmp_path_factory.mktemp("disks")) as made:
        for host in servers.hosts:
            booted = partial(on, servers, host, "cat /run/cloud-init/result.json")
            wait_until(f"cloud-init to finish on {host}", booted, STEP_S, 10)
        yield made


def on(servers: LabCluster, host: str, line: str) -> str:
    """Return what a shell line prints on a host; "" when it fails, or the host does not answer."""
    argv = [*servers.argv("host", "exec", host, "-o", "json"), "--", "sh", "-c", line]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=STEP_S, check=False)
    return "" if done.returncode else "\n".join(json.loads(done.stdout)["hosts"][0]["output"])


def answer(servers: LabCluster, verb: str) -> dict[str, Any]:
    """Return the JSON of a reading verb, whose time limits stretch on so slow a host."""
    found: dict[str, Any] = json.loads(servers.holdfast(verb, "-o", "json", expect=None, timeout_s=STEP_S).stdout)
    return found


def wait_for_health(servers: LabCluster) -> None:
    begun_s = time.monotonic()
    while (status := answer(servers, "status"))["health"] != "healthy":
        assert time.monotonic() - begun_s < STEP_S, describe(status)
        # Each look costs the host much of the time in which it could get well.
        time.sleep(30)


def reboot_all(servers: LabCluster) -> None:
    before = {on(servers, host, BOOT_ID) for host in servers.hosts}
    assert all(before)
    for host in servers.hosts:
        on(servers, host, "systemctl reboot")
    boots = partial(on, servers, line=BOOT_ID)
    wait_until("new boots", lambda: all(boots(host) not in {"", *before} for host in servers.hosts), STEP_S, 10)


@pytest.mark.usefixtures("machines")
def test_apply_reboot_and_a_new_kernel(servers: LabCluster, measured: Measured) -> None:
    assert on(servers, "a", "cat /sys/module/apparmor/parameters/enabled") == "Y"

    servers.holdfast("apply", "-y", "--timeout", str(STEP_S), timeout_s=WHOLE_S)
    wait_for_health(servers)
    # The program for kernels without WireGuard makes a device of the kind tun.
    assert '"info_kind":"wireguard"' in on(servers, "a", f"ip -json -details link show {TUNNEL_INTERFACE}")
    assert on(servers, "a", f"ping -c 1 -w 60 {servers.design.spec.host('b').address}")

    reboot_all(servers)
    wait_for_health(servers)
    assert answer(servers, "plan")["changes"] == []

    # One change of kernel is enough, and each takes many minutes.
    assert on(servers, "b", f"dpkg --remove {KERNEL}")
    before = on(servers, "a", "uname -r")
    servers.holdfast("host", "patch", KERNEL, "-y", "--timeout", str(STEP_S), timeout_s=WHOLE_S)
    wait_for_health(servers)
    measured("denials by AppArmor", int(on(servers, "a", "journalctl -q _TRANSPORT=kernel | grep DENIED | wc -l")))
    after = on(servers, "a", "uname -r")
    if after == before and on(servers, "a", f"apt-cache madison {KERNEL} | cut -d '|' -f 2 | sort -u | wc -l") == "1":
        pytest.skip("all but the patch has passed: Debian has no newer kernel since its last point release")
    assert after not in ("", before)

    servers.holdfast("host", "patch", "--rollback", "-y", "--timeout", str(STEP_S), timeout_s=WHOLE_S)
    wait_for_health(servers)
    assert on(servers, "a", "uname -r") == before


@pytest.mark.parametrize("servers", LIMITED_SPECS.values(), ids=LIMITED_SPECS, indirect=True)
@pytest.mark.usefixtures("machines")
def test_backups_a_restore_test_and_logs_work_within_their_limits(servers: LabCluster, measured: Measured) -> None:
    servers.holdfast("apply", "-y", "--timeout", str(STEP_S), timeout_s=WHOLE_S)
    wait_for_health(servers)
    servers.holdfast("backup", "run", "-y", timeout_s=STEP_S)
    servers.holdfast("backup", "prove", "-y", timeout_s=STEP_S)
    if "logs" in servers.design.spec.layers:
        on(servers, "a", "systemd-cat echo greeting")
        wait_until("the line in the logs", lambda: servers.data("logs", "greeting")["lines"], STEP_S, 10)

    peaks = [line.split() for line in on(servers, "a", LIST_PEAKS).splitlines()]
    assert peaks, "the limits are not in force"
    for unit, max_bytes, peak_bytes, max_tasks, peak_tasks in peaks:
        memory = f"{int(peak_bytes) >> 20} of {int(max_bytes) >> 20} MiB"
        measured(unit, f"{memory} with page cache, {peak_tasks} of {max_tasks} tasks")
    assert on(servers, "a", LIST_LIMIT_HITS) == "none"
