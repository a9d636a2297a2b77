"""Applications without retry code, behind poolers: planned changes fail no request, and every pause ends."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from benchmarks.ordinary import plain_layer
from benchmarks.visits import Application, Visit, ask, count_lost_and_doubled, visiting

from holdfast.engines.database.pgbouncer.spec import PoolerNames
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

DJANGO, NODE = "django-pooled", "node-pooled"
SPEC = f"""
name: pooling
hosts: {{a: 10.90.23.11, b: 10.90.23.12, c: 10.90.23.13}}
layers:
  edge: {{vip: 10.90.23.100}}
  database: {{parameters: {{max_connections: 200}}}}
  backup: false
{plain_layer(DJANGO)}{plain_layer(NODE)}"""
SLOWEST_S = 3.0
# Pauses a pooler as a leader's host does, says so, and then waits to be killed.
PAUSER = """
import socket, ssl, sys, time
context = ssl.create_default_context(cafile="/etc/patroni/tls/ca.crt")
context.load_cert_chain("/etc/patroni/tls/api/host.crt", "/etc/patroni/tls/api/host.key")
line = context.wrap_socket(socket.create_connection((sys.argv[1], int(sys.argv[2]))), server_hostname=sys.argv[1])
line.recv(99)
line.sendall(b'"pause"\\n')
assert line.recv(99) == b'"drained"\\n'
open("/run/is-paused", "w")
time.sleep(60)
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "pooling", SPEC, "plain") as made:
        made.holdfast("apply", "-y", timeout_s=900)
        made.ready()
        yield made


def print_evidence(site: LabCluster, visits: list[Visit]) -> None:
    """Print visits, and what the hosts logged meanwhile."""
    offset_s = time.time() - time.monotonic()
    for visit in visits[:40]:
        print(time.strftime("%T", time.gmtime(visit.began_s + offset_s)), visit)
    since_s, until_s = min(visit.began_s for visit in visits) - 5, max(visit.ended_s for visit in visits) + 2
    window = (f"--since=@{since_s + offset_s:.0f}", f"--until=@{until_s + offset_s:.0f}")
    for host in site.hosts:
        print(site.inside(host, "journalctl", "--output=short-precise", *window, check=False))


@contextmanager
def unnoticed(site: LabCluster, measured: Measured, slowest_s: float = SLOWEST_S) -> Iterator[None]:
    applications = (Application(DJANGO), Application(NODE))
    with visiting(site.vip, applications) as visits:
        time.sleep(1)
        yield
        time.sleep(2)
    longest_s = max(visit.ended_s - visit.began_s for visit in visits)
    measured("requests, and the slowest (s)", f"{len(visits)}, {longest_s:.2f}")
    if noticed := [visit for visit in visits if visit.failed or visit.ended_s - visit.began_s > slowest_s]:
        print_evidence(site, noticed)
    assert [visit for visit in visits if visit.failed] == []
    assert [count_lost_and_doubled(site.vip, each, visits) for each in applications] == [(0, 0), (0, 0)]
    with measured.in_time():
        assert longest_s <= slowest_s


def test_a_switchover_waits_for_a_long_transaction_and_fails_no_request(site: LabCluster, measured: Measured) -> None:
    before = site.leader("postgres")
    with unnoticed(site, measured), ThreadPoolExecutor() as threads:
        report = threads.submit(ask, site.vip, DJANGO, "/slow/10", "POST", "x")
        site.holdfast("switchover", "-y")
        assert report.result()[0] == 200
    assert site.leader("postgres") != before
    site.ready()


def test_restarts_of_the_database_and_of_poolers_fail_no_request(site: LabCluster, measured: Measured) -> None:
    """A lower limit restarts the leader where it is. The rotation replaces the password and the certificates."""
    with unnoticed(site, measured, slowest_s=10):
        site.edit("max_connections: 200", "max_connections: 180")
        site.holdfast("apply", "-y", timeout_s=600)
        site.holdfast("secret", "rotate", "--keep-recovery-key", "-y", timeout_s=1200)
    site.ready()
    site.holdfast("plan", "--exit-code")


def test_only_the_web_process_uses_the_pooler_and_no_other_application_reaches_it(site: LabCluster) -> None:
    port = PoolerNames(site.design.spec.layers[DJANGO]).port
    assert f":{port}/" in site.inside("a", "grep", "^DATABASE_URL", f"/etc/holdfast/app-{DJANGO}.pooled.env")
    assert "5000" in site.holdfast("app", "run", "--app", DJANGO, "--", "printenv", "DB_PORT").stdout
    connect = f"exec 3<>/dev/tcp/127.0.0.1/{port} && echo connected"
    for name, expected in ((DJANGO, "connected\n"), (NODE, "")):
        assert site.inside("a", "runuser", "-u", f"app-{name}", "--", "bash", "-c", connect, check=False) == expected


def test_status_warns_of_a_session_lock(site: LabCluster) -> None:
    def warned_poolers() -> set[str]:
        return {each["component"] for each in site.healthy()["members"] if "advisory locks" in each["warning"]}

    assert warned_poolers() == set()
    assert ask(site.vip, DJANGO, "/lock") == (200, "True")
    assert warned_poolers() == {f"pgbouncer-{DJANGO}"}


@pytest.mark.parametrize("victim", ["pauser.service", "pause-{name}@*.service", "{name}.service", ""])
def test_nothing_stays_paused(site: LabCluster, victim: str) -> None:
    """The caller, the pausing program or the pooler is killed; or the caller hangs."""
    names, address = PoolerNames(site.design.spec.layers[DJANGO]), site.design.spec.host("a").address
    site.inside("a", "rm", "-f", "/run/is-paused")
    pauser = ("python3", "-c", PAUSER, address, str(names.pause_port))
    site.inside("a", "systemd-run", "--collect", "--unit=pauser", *pauser)
    site.inside("a", "sh", "-c", "until [ -e /run/is-paused ]; do sleep 0.05; done", timeout_s=15)
    if victim:
        site.inside("a", "systemctl", "kill", "--signal=KILL", victim.format(name=names.name))
    query = f'. /etc/holdfast/app-{DJANGO}.pooled.env; until psql "$DATABASE_URL" -Atc "SELECT 7"; do sleep 0.2; done'
    began_s = time.monotonic()
    assert site.inside("a", "sh", "-c", query, timeout_s=15) == "7\n"
    assert (time.monotonic() - began_s < 3) == bool(victim)
    site.inside("a", "systemctl", "stop", "pauser", check=False)
