"""Routers without visitors ask little, and still learn at once what matters; too many sessions wait their turn."""

import csv
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = pytest.mark.lab

ADMIN = ("socat", "-", "UNIX-CONNECT:/run/haproxy/admin.sock")
# Three edge hosts with visitors ask 30 times a second; at rest it is a tenth of that.
WATCHED_S, MOST_PER_S = 4.0, 10
# A quarter of the time between two checks at rest.
TOLD_WITHIN_S = 0.5
# Three hosts with so many want more than the 200 that PostgreSQL takes.
SESSIONS = 80
MANY = f"""
import os, psycopg
from concurrent.futures import ThreadPoolExecutor

def one(_):
    with psycopg.connect(os.environ["DATABASE_URL"]) as session:
        return session.execute("SELECT 1, pg_sleep(3)").fetchone()[0]

print(sum(ThreadPoolExecutor({SESSIONS}).map(one, range({SESSIONS}))))
"""
# Patroni gets no processor for as long as eighteen checks take, as when all sessions work at once.
STARVED = """
import os, psycopg, subprocess, time

def signal(name):
    subprocess.run(["systemctl", "kill", "--kill-whom=main", "--signal", name, "patroni.service"], check=True)

with psycopg.connect(os.environ["DATABASE_URL"]) as session:
    signal("STOP")
    try:
        time.sleep(3)
        # As in an apply. The new process has never seen the leader pass a check.
        subprocess.run(["systemctl", "reload", "haproxy"], check=True)
        with psycopg.connect(os.environ["DATABASE_URL"]) as later:
            later.execute("SELECT pg_sleep(4)")
        print(session.execute("SELECT 1").fetchone()[0])
    finally:
        signal("CONT")
"""
# Each turn of HAProxy's event loop takes so long that handshakes end just as their time is over.
SLOW_TURNS = r"""
import socket

with socket.socket(socket.AF_UNIX) as admin:
    admin.connect("/run/haproxy/admin.sock")
    for line in ["prompt; expert-mode on", *(f"debug dev delay {ms}" for ms in (65, 75, 95) for _ in range(35))]:
        admin.sendall(f"{line}\n".encode())
        admin.recv(1024)
"""
WITH_DATABASE = 'set -a; . /etc/holdfast/app.env; exec python3 -c "$0"'


def statistic(cluster: LabCluster, host: str, proxy: str, server: str, column: str) -> str:
    rows = csv.DictReader(cluster.inside(host, *ADMIN, stdin="show stat\n").removeprefix("# ").splitlines())
    return next(row[column] for row in rows if (row["pxname"], row["svname"]) == (proxy, server))


@contextmanager
def failing_checks(cluster: LabCluster, *hosts: str) -> Iterator[None]:
    """Have hosts take their application for unwell, though it answers; the edge has had time to be told."""

    def set_to(state: str) -> None:
        words = "; ".join(f"set server here_app/{each} state {state}" for each in ("first", "second"))
        for host in hosts:
            cluster.inside(host, *ADMIN, stdin=f"{words}\n")

    try:
        set_to("maint")
        time.sleep(TOLD_WITHIN_S)
        yield
    finally:
        set_to("ready")


def test_hosts_are_seldom_checked_at_rest(cluster: LabCluster, measured: Measured) -> None:
    time.sleep(2)
    before = int(statistic(cluster, "c", "health", "FRONTEND", "req_tot"))
    time.sleep(WATCHED_S)
    per_s = (int(statistic(cluster, "c", "health", "FRONTEND", "req_tot")) - before) / WATCHED_S
    measured("checks of a host, a second", per_s)
    assert per_s > 0
    with measured.in_time():
        assert per_s < MOST_PER_S


@pytest.mark.long
def test_an_edge_at_rest_is_told_that_an_application_is_out(cluster: LabCluster, measured: Measured) -> None:
    seen = []
    for _ in range(3):
        time.sleep(2.3)
        with failing_checks(cluster, "c"):
            seen.append(statistic(cluster, "a", "web_app", "c", "status"))
    with measured.in_time():
        assert seen == ["MAINT"] * 3


def test_a_check_that_is_wrong_about_all_servers_costs_no_page(cluster: LabCluster) -> None:
    page = ("curl", "-sk", "-o", "/dev/null", "-w", "%{http_code}", f"https://{cluster.vip}/cart")
    with failing_checks(cluster, *cluster.hosts):
        assert cluster.inside("a", *page) == "200"


@pytest.mark.long
def test_more_sessions_than_the_database_takes_wait_and_none_is_refused(cluster: LabCluster) -> None:
    with ThreadPoolExecutor() as threads:
        served = list(threads.map(lambda host: cluster.inside(host, "sh", "-c", WITH_DATABASE, MANY), cluster.hosts))
    assert served == [f"{SESSIONS}\n"] * 3


@pytest.mark.long
def test_a_leader_that_is_slow_to_answer_checks_keeps_its_sessions(cluster: LabCluster) -> None:
    leader = cluster.leader("postgres")
    assert cluster.inside(leader, "sh", "-c", WITH_DATABASE, STARVED) == "1\n"


@pytest.mark.long
def test_a_busy_router_does_not_take_its_leaders_for_dead(cluster: LabCluster) -> None:
    leaders = {"sql_leader": cluster.leader("postgres"), "cache_primary": cluster.leader("valkey")}

    def count(column: str) -> list[int]:
        return [int(statistic(cluster, host, *each, column)) for host in cluster.hosts for each in leaders.items()]

    failed, down = count("chkfail"), count("chkdown")
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda host: cluster.inside(host, "python3", "-c", SLOW_TURNS), cluster.hosts))
    assert count("chkdown") == down
    assert count("chkfail") != failed, "no check was late"
