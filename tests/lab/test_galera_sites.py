"""MariaDB and uploads follow to a second site of one server, and come back to the first one's three."""

import json
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from itertools import pairwise
from uuid import uuid4

import pytest

from lab.cluster import LabCluster, own_cluster
from lab.edges import seconds_until
from lab.measurements import Measured
from lab.test_sites import FOLLOWS_S, apart, switch
from lab.test_tls import renew_all

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

SOUTH, NORTH_HOSTS = "10.96.0.11", ("a", "b", "c")
SPEC = f"""
name: albums
sites: {{north: {{}}, south: {{standby: true}}}}
hosts: {{a: 10.95.0.11, b: 10.95.0.12, c: 10.95.0.13, z: {{address: {SOUTH}, site: south}}}}
layers:
  edge: {{vip: 10.95.0.100, plain_http: serve}}
  album: {{kind: app, source: album, command: python3 album.py, packages: [python3-pymysql], files: [uploads]}}
  database: {{engine: galera}}
  uploads: {{kind: files}}
  backup: {{}}
"""
DUMPS = "/var/lib/mysql/.copies/*.sql.gz"


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "albums", SPEC, "album") as made:
        made.holdfast("apply", "-y", timeout_s=900)
        renew_all(made)
        made.healthy()
        yield made


def sql(sites: LabCluster, host: str, text: str) -> str:
    return sites.inside(host, "mariadb", "-N", "holdfast_drill", stdin=text, check=False).strip()


def dumps(sites: LabCluster) -> str:
    """Return what was put aside when a site was copied anew."""
    return "".join(sites.inside(host, "sh", "-c", f"zcat {DUMPS}", check=False) for host in sites.hosts)


def ask(method: str, name: str) -> object:
    """Return what the album answers at south's address, or the error."""
    with closing(HTTPConnection(SOUTH, timeout=30)) as line:
        try:
            line.request(method, f"/{name}", name if method == "PUT" else None)
            return json.load(line.getresponse())
        except (OSError, ValueError) as error:
            return error


@contextmanager
def uploading() -> Iterator[dict[str, float]]:
    """Upload files, and yield when each was acknowledged. In the end each must have its file and its row."""
    acknowledged, over = dict[str, float](), threading.Event()

    def upload() -> None:
        while not over.wait(0.2):
            if ask("PUT", name := uuid4().hex) == name:
                acknowledged[name] = time.monotonic()

    thread = threading.Thread(target=upload)
    thread.start()
    try:
        seconds_until(lambda: acknowledged)
        yield acknowledged
    finally:
        over.set()
        thread.join()
    shown = ask("GET", "all")
    assert isinstance(shown, dict), getattr(shown, "doc", shown)
    assert [name for name in acknowledged if shown.get(name) != name] == []


def test_planned_switches_lose_nothing_and_need_no_new_copy(sites: LabCluster, measured: Measured) -> None:
    before = dumps(sites)
    with uploading() as acknowledged:
        sites.holdfast("switchover", "-y")
        for site in ("south", "north") * 2:
            switch(sites, site)
            sites.healthy()
            writable = [host for host in sites.hosts if sql(sites, host, "SELECT @@read_only + 0") == "0"]
            assert writable == (["z"] if site == "south" else list(NORTH_HOSTS))
    pause_s = max(after - before for before, after in pairwise(acknowledged.values()))
    measured("uploads in four switches", f"{len(acknowledged)}, none lost; longest pause {pause_s:.1f} s")
    assert dumps(sites) == before
    sites.holdfast("plan", "--exit-code")


def test_a_lost_site_keeps_what_only_it_had_and_is_copied_anew(sites: LabCluster, measured: Measured) -> None:
    with apart(sites):
        sql(sites, "a", "CREATE TABLE only_north (id INT PRIMARY KEY)")
        sites.power("off", *NORTH_HOSTS)
        begun = time.monotonic()
        switch(sites, "south", "--lost", "north")
        seconds_until(lambda: ask("PUT", "after") == "after")
        measured("site lost: from the command to the first upload (s)", time.monotonic() - begun)
        sites.power("on", *NORTH_HOSTS)
        seconds_until(lambda: sql(sites, "a", "SHOW TABLES"), FOLLOWS_S)
        time.sleep(5)
        assert sql(sites, "a", "SELECT @@read_only + 0") == "1"
    measured("site lost: from its return until it follows (s)", sites.ready(FOLLOWS_S))
    assert "only_north" in dumps(sites)
    assert {sql(sites, host, "SHOW TABLES LIKE 'only%'; SELECT 1") for host in sites.hosts} == {"1"}


def test_another_member_follows_when_the_follower_dies(sites: LabCluster) -> None:
    switch(sites, "south")
    before, follower = dumps(sites), sql(sites, "a", "SELECT name FROM holdfast.writer")
    with uploading():
        sites.power("off", follower)
        sites.power("on", follower)
        sites.healthy(FOLLOWS_S)
        switch(sites, "north")
        sites.healthy()
    assert dumps(sites) == before


def test_the_standby_follows_a_restore(sites: LabCluster) -> None:
    sites.holdfast("backup", "run", "-y")
    sql(sites, "a", "CREATE OR REPLACE TABLE precious (id INT PRIMARY KEY); INSERT INTO precious VALUES (7)")
    time.sleep(2)
    moment = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    time.sleep(2)
    sql(sites, "a", "DROP TABLE precious")
    sites.holdfast("restore", "--layer", "database", "--to", moment, "-y", timeout_s=600)
    sites.healthy(FOLLOWS_S)
    assert {sql(sites, host, "SELECT * FROM precious") for host in sites.hosts} == {"7"}
