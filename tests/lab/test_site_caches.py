"""A cache's keys follow the site in charge. The client is redis-py with an application's own URL."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from holdfast.host.waiting import holds_within
from tests.support.lab.cluster import own_cluster
from tests.support.lab.sites import switch

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

SPEC = """\
name: farkeys
sites: {north: {}, south: {standby: true}}
hosts: {a: 10.80.98.11, b: 10.80.98.12, c: 10.80.98.13, z: {address: 10.80.99.11, site: south}}
layers:
  edge: {hosts: [a, z]}
  app: {hosts: [a, z], source: till, command: "python3 -m http.server --bind $HOST $PORT", health: tcp,
    packages: [python3-redis]}
  database: {hosts: [a, z]}
  dcs: {hosts: [a, z]}
  cache: {maxmemory: 64mb, eviction: noeviction}
  backup: false
"""
AS_APP = ("/usr/local/lib/holdfast/app-run", "/opt/holdfast/app/current", "python3", "-c")
CONNECT = """
import json, os, sys, time, redis
cache = redis.Redis.from_url(os.environ["CACHE_URL"], decode_responses=True)
"""
FILL = """
cache.flushall()
for first in range(0, 100_000, 1000):
    batch = cache.pipeline(transaction=False)
    for number in range(first, first + 1000):
        batch.set(f"session:{number}", os.urandom(100).hex(), ex=3600)
    batch.execute()
print(json.dumps([cache.get("session:7"), cache.pexpiretime("session:7")]))
"""
# Enqueues until a key appears. Prints the acknowledged jobs, and the longest wait.
ENQUEUE = """
jobs, number, last_s, pause_s = [], 0, time.monotonic(), 0
while True:
    number += 1
    try:
        if cache.exists("enough"):
            break
        cache.rpush("jobs", job := f"{sys.argv[1]}{number}")
        jobs.append(job)
        pause_s, last_s = max(pause_s, time.monotonic() - last_s), time.monotonic()
    except redis.RedisError:
        pass
    time.sleep(0.01)
print(json.dumps([jobs, pause_s]))
"""
READ = 'print(json.dumps([cache.dbsize(), cache.get("session:7"), cache.pexpiretime("session:7")]))'


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with own_cluster(tmp_path_factory, "farkeys", SPEC, "till") as made:
        made.holdfast("apply", "-y", timeout_s=900)
        made.ready(300)
        yield made


def ask(cluster, host, program, *arguments):
    return json.loads(cluster.inside(host, *AS_APP, CONNECT + program, *arguments, timeout_s=300))


def test_no_acknowledged_job_is_lost_in_a_switch_and_back(cluster, measured):
    session = ask(cluster, "a", FILL)
    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(ask, cluster, host, ENQUEUE, host) for host in "az"]
        try:
            for site in ("south", "north"):
                cluster.ready(300)
                switch(cluster, site)
                time.sleep(5)
        finally:
            ask(cluster, "a", 'print(cache.incr("enough"))')
    queued = ask(cluster, "a", 'print(json.dumps(cache.lrange("jobs", 0, -1)))')
    for client in clients:
        jobs, pause_s = client.result()
        measured("site switch: pause of a cache with 100,000 keys (s)", pause_s)
        assert len(jobs) > 100
        assert set(jobs) <= set(queued)
    assert len(set(queued)) == len(queued)
    assert [ask(cluster, host, READ) for host in "az"] == [[100_002, *session]] * 2


def test_a_power_cut_at_both_sites_moves_nothing(cluster):
    cluster.ready(300)
    before = ask(cluster, "a", READ)
    cluster.power("off", *cluster.hosts)
    cluster.power("on", *cluster.hosts)
    cluster.ready(300)
    assert ask(cluster, "z", READ) == before


def test_a_lost_site_keeps_its_keys_aside(cluster):
    ask(cluster, "a", 'print(cache.rpush("only-north", "job"))')
    # The append-only file is flushed once a second.
    time.sleep(3)
    cluster.power("off", *"abc")
    assert "sessions and queued jobs are lost" in switch(cluster, "south", "--lost", "north")
    cluster.power("on", *"abc")
    cluster.ready(400)
    assert [ask(cluster, host, READ)[0] for host in "az"] == [0, 0]
    find = ("sh", "-c", "grep -l only-north /var/lib/valkey.kept/*/site-term-*.resp")
    assert holds_within(lambda: any(cluster.inside(host, *find, check=False) for host in "abc"), 10, 1)
