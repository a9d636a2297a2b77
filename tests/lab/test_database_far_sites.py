"""Two sites far apart, joined by WireGuard: hosts and history move, the second takes over, the first is removed."""

import json
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any

import pytest

from holdfast.clients.http import HttpClient
from holdfast.core.contract.programs import CURRENT_VERSION
from holdfast.engines.cache.valkey.names import names_of
from holdfast.testing.lab.router import ROUND_TRIP_VARIABLE
from holdfast.testing.lab.topology import OUTSIDE_ADDRESS
from scripts.soak.receipts import CREATE_TABLES, describe_order_errors, place_order
from tests.support.lab.checkout import requests
from tests.support.lab.cluster import LabCluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.engines import GALERA, POSTGRES, Database, Engine, machines_for
from tests.support.lab.history import assert_metrics, write_block, write_lines, writers
from tests.support.lab.host_changes import apply, cut_apply, trusted_ca
from tests.support.lab.site_backups import FOLLOWS_S, restore
from tests.support.lab.site_removal import assert_gone, left_of_sites
from tests.support.lab.storage import s3_storage
from tests.support.lab.workloads import ASK

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

SETUPS = {POSTGRES: "python3-psycopg", GALERA: "python3-pymysql"}
ROUND_TRIP_S, DOMAIN = 0.15, "till.example.org"
ASK_CACHE = """
import sys
from holdfast.engines.cache.valkey.service.cache import read_cache
cache = read_cache(sys.argv[1])
print(cache.ask(cache.find_primary()[0].primary, cache.settings.port, "operator", *sys.argv[2:], timeout_s=10))
"""


def spec_of(engine: Engine, north: str, south: str, storage: str = "") -> str:
    """Each letter is a host. South keeps its history on its first one, and has its customers on z."""
    hosts = {host: {"public": f"198.51.100.{ord(host)}"} for host in north}
    hosts |= {host: {"public": f"203.0.113.{ord(host)}"} | ({"site": "south"} if north else {}) for host in south}
    sites = "sites: {north: {}, south: {standby: true}}" if north else "site_number: 2"
    keepers, members = ", ".join(north + south[0]), ", ".join(sorted(north[:1] + south[:3]))
    return f"""\
name: far-{engine.name}
wireguard: true
{sites}
hosts: {json.dumps(hosts)}
layers:
  edge: {{hosts: [z]}}
  till: {{kind: app, hosts: [z], domains: [{DOMAIN}], source: till, command: python3 till.py,
    packages: [{SETUPS[engine]}], environment: {{UPLOADS: unused}}}}
  database: {{engine: {engine.name}, hosts: [{members}]}}
  cache: {{}}
  backup: {{to: [{{hosts: [{keepers}]}}, {storage}]}}
  logs: {{hosts: [{keepers}]}}
  metrics: {{hosts: [{keepers}]}}
"""


@pytest.fixture(scope="module")
def database(request: pytest.FixtureRequest, engine: Engine) -> Iterator[Database]:
    """Empty machines. The tests use them in their order, from the outside."""
    every = spec_of(engine, "ab", "wxyz")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(ROUND_TRIP_VARIABLE, str(ROUND_TRIP_S))
        with machines_for(request, every, "till") as cluster:
            # It was remembered before it had a provider.
            del cluster.lab
            with cluster.lab.outside():
                yield Database(cluster, engine, "app_till")
            cluster.file.write_text(every)


@pytest.fixture(scope="module")
def storage(database: Database) -> Iterator[str]:
    with s3_storage(OUTSIDE_ADDRESS, database.cluster.folder / "storage", database.cluster.folder) as place:
        yield place


def orders(database: Database, host: str = "") -> set[str]:
    return set(database.sql("SELECT name FROM orders", host).split())


def assert_everywhere(database: Database, names: set[str]) -> None:
    seconds_until(lambda: all(orders(database, host) == names for host in database.cluster.hosts))


@contextmanager
def no_order_lost(database: Database) -> Iterator[None]:
    """Order at z while the block runs. Then every host has the earlier orders, and all that were acknowledged."""
    cluster, earlier = database.cluster, orders(database, "z")
    door = HttpClient(f"https://{cluster.design.spec.host('z').public}", trusted_ca(cluster), host_header=DOMAIN)
    with requests({"orders": (door, place_order)}) as record:
        yield
        record.wait_until_served()
    there = orders(database)
    assert not describe_order_errors(there, earlier, record.receipts["orders"], None)
    assert_everywhere(database, there)


def ask_cache(cluster: LabCluster, host: str, *words: str) -> str:
    facts = names_of(cluster.design.spec.of_kind("cache")[0]).settings_file
    return cluster.inside(
        host, "env", f"--chdir={CURRENT_VERSION}", "python3", "-Bc", ASK_CACHE, facts, *words
    ).strip()


def repositories(cluster: LabCluster, verb: str) -> dict[str, Any]:
    return {each["place"]: each for each in cluster.data("backup", verb)["backups"] if each["database"] == "database"}


def test_a_standby_of_three_hosts_follows_from_far_away(database: Database, storage: str) -> None:
    cluster = database.cluster
    cluster.file.write_text(spec_of(database.engine, "a", "xyz", storage))
    apply(cluster)
    pinged = cluster.inside("z", "ping", "-c", "1", cluster.design.spec.host("a").address)
    assert float(re.findall(r"time=([\d.]+) ms", pinged)[0]) >= 1000 * ROUND_TRIP_S
    # Not through the edge, which would pass it on: this needs the router's health checks across the distance.
    cluster.inside("z", "sh", "-c", ASK.replace("album", "till"), "ask", "sql", "--data", json.dumps(CREATE_TABLES))
    seconds_until(lambda: all(database.has_table("orders", host) for host in "xyz"))
    with no_order_lost(database):
        cluster.holdfast("backup", "run", "-y")
    assert database.writable() == ["a"]


def test_a_host_is_exchanged_and_history_moves_at_both_sites(database: Database, storage: str) -> None:
    cluster = database.cluster
    for host in "ax":
        write_lines(cluster, host, host)
        write_block(cluster, host)
    ask_cache(cluster, "a", "SET", "session", "north")
    oldest, before = repositories(cluster, "list")["a"]["restorable_from"], datetime.now(UTC)
    with no_order_lost(database):
        cluster.file.write_text(spec_of(database.engine, "b", "yxz", storage))
        apply(cluster)
    assert_gone(cluster, "a")
    assert ask_cache(cluster, "b", "GET", "session") == "north"
    for old, new, site in (("a", "b", "a"), ("x", "y", "xyz")):
        assert writers(cluster, new, "farewell") == sorted([old, old, "gone"])
        assert_metrics(cluster, new, site, before)
    moved = repositories(cluster, "list")["b"]
    assert oldest
    assert (moved["restorable_from"], moved["gaps"]) == (oldest, [])


@pytest.mark.usefixtures("storage")
def test_three_hosts_take_over_and_restore_the_other_sites_bucket(database: Database) -> None:
    cluster, earlier = database.cluster, orders(database)
    # A binlog knows whole seconds only.
    time.sleep(2)
    moment = datetime.now(UTC).isoformat()
    time.sleep(2)
    with no_order_lost(database):
        assert repositories(cluster, "check").keys() == {"b", "s3:backups"}
        cluster.holdfast("site", "switch", "south", "-y")
    cluster.holdfast("backup", "run", "-y")
    assert orders(database) > earlier
    restore(cluster, "--from", "north", "--to", moment)
    assert orders(database) == earlier
    # A row, not a table: a writer may refuse schema changes while another member still copies its data.
    database.sql("INSERT INTO orders VALUES ('afterwards')")
    seconds_until(lambda: "afterwards" in database.sql("SELECT name FROM orders", "b", check=False), FOLLOWS_S)
    cluster.healthy(FOLLOWS_S)
    assert_everywhere(database, earlier | {"afterwards"})


def test_a_dead_site_is_removed_in_the_middle_of_a_change_of_hosts(database: Database, storage: str) -> None:
    cluster, engine = database.cluster, database.engine
    ask_cache(cluster, "z", "SET", "session", "south")
    with no_order_lost(database):
        cluster.lab.power_off("b")
        cluster.file.write_text(spec_of(engine, "b", "ywz", storage))
        cut_apply(cluster, f"{engine.name}@w joins", "--without", "b")
        cluster.file.write_text(spec_of(engine, "", "ywz", storage))
        apply(cluster, "--without", "b")
    assert_gone(cluster, "x")
    assert ask_cache(cluster, "w", "GET", "session") == "south"
    assert [left_of_sites(database, host) for host in "wyz"] == ["", "", ""]
