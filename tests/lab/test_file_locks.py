"""A lost lock in a shared folder stops its holder's writes, and restarts wait for a lock that they would end."""

import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field

import pytest

from holdfast.engines.files.gluster.build import FENCE_UNIT, MOUNT_UNIT, SETTINGS_FILE, UNIT_FOLDER
from holdfast.host.waiting import wait_until
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.measurements import Measured
from tests.support.lab.patching import RUN_S, set_up, suffix
from tests.support.lab.shared_folders import FOLDER
from tests.support.lab.updates import having, publish
from tests.support.lock_holders import APPEND, COUNT, KINDS

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: filelock
hosts: {a: 10.86.77.11, b: 10.86.77.12, c: 10.86.77.13}
layers:
  app: {source: well, command: python3 well.py, files: [uploads]}
  uploads: {kind: files, lock_wait: 40s}
  backup: false
"""
LIBRARY = "libnettle8t64"
Process = subprocess.Popen[str]


@dataclass
class Programs:
    """Starts programs in the machines, as the application's user. They end with the test."""

    site: LabCluster
    stack: ExitStack = field(default_factory=ExitStack)

    def start(self, host: str, code: str, *arguments: str) -> Process:
        argv = self.site.lab.shell_argv(host, ("runuser", "-u", "app", "--", "python3", "-c", code, *arguments))
        process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.stack.callback(process.wait, 60)
        self.stack.callback(process.stdout.close)
        self.stack.callback(process.stdin.close)
        return process

    def hold(self, host: str, code: str, *arguments: str) -> Process:
        process = self.start(host, code, *arguments)
        assert process.stdout.readline() == "locked\n"
        return process

    def new_counter(self, name: str) -> str:
        self.site.inside("a", "runuser", "-u", "app", "--", "sh", "-c", f"echo 0 > {FOLDER}/{name}")
        return f"{FOLDER}/{name}"


def finish(process: Process) -> list[str]:
    process.stdin.close()
    return process.stdout.read().splitlines()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "filelock", SPEC, "well") as made:
        yield set_up(made)


@pytest.fixture
def programs(site: LabCluster) -> Iterator[Programs]:
    site.ready()
    started = Programs(site)
    with started.stack:
        yield started


def test_an_apply_protects_the_locks_of_a_running_cluster(site: LabCluster, programs: Programs) -> None:
    """The hosts are put back to the settings of 2.0. The tests of cuts then run on the same mounts."""
    site.inside("a", "gluster", "--mode=script", "volume", "reset", "uploads", "client.strict-locks")
    site.inside("a", "gluster", "--mode=script", "volume", "set", "uploads", "performance.stat-prefetch", "off")
    for host in site.hosts:
        remove_fence = f"systemctl disable --now {FENCE_UNIT}; rm {UNIT_FOLDER}/{FENCE_UNIT}; systemctl daemon-reload"
        site.inside(host, "sh", "-ec", f"{remove_fence}; sed -i /strict-locks/d {SETTINGS_FILE}")
    clients = [site.inside(host, "systemctl", "show", "-p", "MainPID", MOUNT_UNIT) for host in site.hosts]
    holder = programs.hold("c", COUNT, "beside", programs.new_counter("updated"), "1", "stdin")
    print(site.holdfast("apply", "-y", timeout_s=RUN_S).stdout)
    assert finish(holder) == ["ok"]
    assert clients == [site.inside(host, "systemctl", "show", "-p", "MainPID", MOUNT_UNIT) for host in site.hosts]
    assert "client.strict-locks: on" in site.inside("b", "gluster", "volume", "info")


@pytest.mark.parametrize("cut_s", [3, 12, 60])
def test_counters_equal_the_acknowledged_increments(
    site: LabCluster, programs: Programs, measured: Measured, cut_s: int
) -> None:
    long_paths = {kind: programs.new_counter(f"long-{kind}-{cut_s}") for kind in KINDS}
    short_paths = {kind: programs.new_counter(f"short-{kind}-{cut_s}") for kind in ("flock", "fcntl")}
    log = programs.new_counter(f"log-{cut_s}")
    holders = {kind: programs.hold("c", COUNT, kind, path, "1", "stdin") for kind, path in long_paths.items()}
    appenders = {"c": programs.hold("c", APPEND, log, "c"), "b": programs.start("b", APPEND, log, "b")}
    counters = {path: [programs.start("b", COUNT, kind, path, "10", "0.1")] for kind, path in long_paths.items()}
    for kind, path in short_paths.items():
        counters[path] = [programs.start(host, COUNT, kind, path, str(20 + cut_s), "0.2") for host in "bc"]
    time.sleep(3)
    with site.cut_between(["c"], ["a", "b"]):
        time.sleep(cut_s)
    can_write = ("sh", "-c", f"echo > {FOLDER}/back && echo yes")
    wait_until("c to write again", lambda: site.inside("c", *can_write, check=False), 90)
    time.sleep(4)

    late_writes = {long_paths[kind]: finish(holder) for kind, holder in holders.items()}
    measured("the late writes", str(list(late_writes.values())))
    appended = {host: finish(process).count("ok") for host, process in appenders.items()}
    acknowledged = {path: sum(finish(each).count("ok") for each in counters[path]) for path in counters}
    for path, lines in late_writes.items():
        acknowledged[path] += lines.count("ok")
    measured("acknowledged increments", str(list(acknowledged.values())))
    assert min(acknowledged.values()) >= 10
    for host in site.hosts:
        assert {path: int(site.inside(host, "cat", path)) for path in counters} == acknowledged
    text = site.inside("a", "cat", log)
    assert re.fullmatch(r"0\nc+b*", text), "the first holder wrote nothing after the second had begun"
    assert all(text.count(host) >= count for host, count in appended.items())
    if cut_s > 10:
        assert appended["b"]
        assert not any("ok" in lines for lines in late_writes.values())
        assert any("a lock on a shared file was lost" in each["warning"] for each in site.status()["members"])


def test_an_apply_waits_for_a_lock_that_it_would_end(site: LabCluster, programs: Programs) -> None:
    path = programs.new_counter("applied")
    job = programs.hold("b", COUNT, "fcntl", path, "1", "stdin")
    for host in "ab":
        site.inside(host, "sh", "-c", "echo '# drift' >> /etc/glusterfs/glusterd.vol")
    argv = site.argv("apply", "-y")
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as operator:
        waits = any("uploads@b waits for a lock on a shared file, held on b" in line for line in operator.stdout)
        last_lines, output = finish(job), operator.stdout.read()
    assert (waits, last_lines, operator.returncode) == (True, ["ok"], 0), output
    assert "no longer waiting" not in output
    assert int(site.inside("c", "cat", path)) == 1


def test_a_patch_run_waits_for_a_lock_that_it_would_end(site: LabCluster, programs: Programs) -> None:
    """Host a restarts at once, b waits until c's first job ends, and c waits in vain for its second one."""
    new = suffix()
    publish(site, LIBRARY, new)
    first_path, second_path = programs.new_counter("first-job"), programs.new_counter("second-job")
    first_job = programs.hold("c", COUNT, "flock", first_path, "1", "stdin")
    read_log = ("cat", "/var/lib/holdfast/patch/log")
    with site.running("host", "patch", "-y", "--lists", str(site.folder)) as operator:

        def waits_or_has_ended() -> bool:
            log = site.inside("b", *read_log, check=False)
            return "waiting for a lock on a shared file, held through uploads@c" in log or operator.poll() is not None

        wait_until("b to wait", waits_or_has_ended, RUN_S, 1)
        assert having(site, LIBRARY, new) == ["a"]
        second_job = programs.hold("c", COUNT, "beside", second_path, "1", "stdin")
        assert finish(first_job) == ["ok"]
        errors = operator.communicate(timeout=RUN_S)[1]
    logs = {host: site.inside(host, *read_log) for host in site.hosts}
    print(logs)
    assert operator.returncode == 0, errors
    assert [host for host in logs if "no longer waiting for a lock" in logs[host]] == ["c"]
    assert finish(second_job) == []
    assert [int(site.inside("a", "cat", path)) for path in (first_path, second_path)] == [1, 0]
    assert having(site, LIBRARY, new) == site.hosts
