"""File locks on real GlusterFS while bricks restart and a host is cut off. The test starts the fence itself."""

import json
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from holdfast.core.design.design import make_design
from holdfast.engines.files.gluster.build import BRICK_PORT, FENCE_UNIT, PROGRAM
from holdfast.host.waiting import wait_until
from tests.support.cluster_files import build_spec
from tests.support.gluster_rig import BRICK, MOUNT, WAIT_S, Server, running_servers
from tests.support.lock_holders import COUNT, KINDS

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

SPEC = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers: {edge: {}, app: {source: shop, command: shop, files: [uploads]}, uploads: {kind: files}}
"""
Servers = dict[str, Server]


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    with running_servers(tmp_path_factory.mktemp("rig"), make_design(build_spec(SPEC))) as running:
        running["c"].start_command_of(FENCE_UNIT)
        yield running


def status(server: Server) -> dict:
    return json.loads(server.run(PROGRAM, "status").stdout)


def wait_for_bricks(server: Server) -> None:
    wait_until("all bricks", lambda: sum(status(server).get("copies", {}).values()) == 3, WAIT_S, 1)


@contextmanager
def holding(server: Server, kind: str, path: str) -> Iterator["subprocess.Popen[str]"]:
    server.shell(f"echo 0 > {path}")
    argv = server.argv("python3", "-c", COUNT, kind, path, "1", "stdin")
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        assert holder.stdout.readline() == "locked\n"
        yield holder


@pytest.mark.parametrize("kind", KINDS)
def test_a_lock_outlasts_one_restart_and_its_holder_cannot_write_after_two(servers: Servers, kind: str) -> None:
    host, path, counts = servers["c"], f"{MOUNT}/app/restarts-{kind}", []
    with holding(host, kind, path) as holder:
        for name in "ab":
            counts.append((status(host)["locks"], status(host)["locks_at_risk"]))
            assert holder.poll() is None
            servers[name].stop_brick()
            servers[name].start_glusterd()
            wait_for_bricks(host)
        assert counts == [(1, 0), (1, 1)]
        assert status(host)["locks"] == 0
        assert "ok" not in holder.communicate()[0]
    # Not through the holder's mount: kernels newer than Debian 13's keep a refused write in their page cache.
    assert [int(server.read(path.replace(MOUNT, BRICK))) for server in servers.values()] == [0, 0, 0]


def test_a_released_lock_is_not_taken_for_a_lost_one(servers: Servers) -> None:
    host = servers["c"]
    with holding(host, "flock", f"{MOUNT}/app/released") as first:
        servers["a"].stop_brick()
        servers["a"].start_glusterd()
        wait_for_bricks(host)
        assert first.communicate()[0] == "ok\n"
    with holding(host, "beside", f"{MOUNT}/app/kept") as second:
        servers["b"].stop_brick()
        servers["b"].start_glusterd()
        wait_for_bricks(host)
        assert second.communicate()[0] == "ok\n"


def test_a_waiter_does_not_read_from_a_brick_that_missed_the_last_write(servers: Servers) -> None:
    """Only b's client is cut off from the brick on c, which is the one that c reads from."""
    path, rule = f"{MOUNT}/app/missed", ("to", "10.5.0.3", "dport", str(BRICK_PORT), "blackhole")
    wait_for_bricks(servers["b"])
    subprocess.run((*servers["b"].enter, "ip", "rule", "add", *rule), check=True)
    try:
        servers["c"].shell(f"echo 0 > {path}")
        counters = [servers[host].argv("python3", "-c", COUNT, "flock", path, "30", "0.1") for host in "bc"]
        processes = [subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) for argv in counters]
        assert [process.communicate()[0].count("ok") for process in processes] == [30, 30]
    finally:
        subprocess.run((*servers["b"].enter, "ip", "rule", "delete", *rule), check=True)
    assert int(servers["a"].read(path)) == 60


def test_a_lock_outlasts_the_options_that_an_update_sets(servers: Servers) -> None:
    """Loading the cache of attributes makes every client move its open files to new connections."""
    path, set_cache = f"{MOUNT}/app/updated", "gluster --mode=script volume set uploads performance.stat-prefetch"
    wait_for_bricks(servers["b"])
    servers["a"].shell(f"{set_cache} off; sleep 8")
    with holding(servers["c"], "beside", path) as holder:
        servers["a"].shell(f"{set_cache} on; sleep 8; stat {path}")
        servers["c"].shell(f"stat {path}; sleep 3")
        assert servers["b"].run("flock", "--nonblock", f"{path}.lock", "true", check=False).returncode == 1
        assert status(servers["c"])["locks"] == 1
        assert holder.communicate()[0] == "ok\n"
    assert not servers["b"].run("flock", "--wait=10", f"{path}.lock", "true").returncode


def test_a_cut_kills_only_the_holder_of_a_lock_file(servers: Servers) -> None:
    host, beside, inside = servers["c"], f"{MOUNT}/app/cut-beside", f"{MOUNT}/app/cut-inside"
    wait_for_bricks(servers["b"])
    with holding(host, "beside", beside) as killed, holding(host, "flock", inside) as refused:
        subprocess.run((*servers["a"].enter, "ip", "link", "set", "to-c", "nomaster"), check=True)
        for kind, path in (("beside", beside), ("flock", inside)):
            assert servers["b"].run("python3", "-c", COUNT, kind, path, "3", "0").stdout.count("ok") == 3
        time.sleep(3)
        subprocess.run((*servers["a"].enter, "ip", "link", "set", "to-c", "master", "lan"), check=True)
        wait_for_bricks(host)
        assert killed.communicate()[0] == ""
        assert "File descriptor in bad state" in refused.communicate()[0]
    assert [int(host.read(path)) for path in (beside, inside)] == [3, 3]
    assert "'cut-beside.lock'" in host.read("/var/lib/holdfast/interrupted/app/lock-files")
