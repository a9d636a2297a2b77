"""On hosts of different sizes, every engine runs with its share of the memory."""

import json
from collections.abc import Iterator

import pytest

from holdfast.core import agent
from holdfast.core.contract.member import Member
from holdfast.core.contract.memory_budget import LIMIT_FILE, PROGRAM
from holdfast.core.service.requests import OBSERVE
from holdfast.host.waiting import wait_until
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.probing import probe_entry

pytestmark = [pytest.mark.lab, pytest.mark.long]

MIB = 2**20
# The engines touch little of it.
MEMORY_MB = {"a": 12000, "b": 8000, "c": 8000}
SPEC = """\
name: shares
hosts: {a: 10.151.0.11, b: 10.151.0.12, c: 10.151.0.13}
layers:
  app: {source: upload_site, php: ., database: database, hosts: [a]}
  database: {parameters: {work_mem: 7MB}}
  mariadb: {kind: database, engine: galera}
  cache: {hosts: [b, c]}
  pages: {kind: cache, engine: memcached, hosts: [a]}
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "shares", SPEC, "upload_site") as cluster:
        for host, size_mb in MEMORY_MB.items():
            assert cluster.inside(host, "cat", LIMIT_FILE) == "1024\n"
            cluster.inside(host, "sh", "-c", f"echo {size_mb} > {LIMIT_FILE}")
        cluster.holdfast("apply", "-y", timeout_s=400)
        yield cluster


def share_mb(site: LabCluster, host: str, layer: str) -> int:
    return int(site.inside(host, PROGRAM, layer))


def postgres_mb(site: LabCluster, host: str, name: str) -> int:
    query = f"SELECT pg_size_bytes(current_setting('{name}'))"
    return int(site.inside(host, "runuser", "-u", "postgres", "--", "psql", "-XAtc", query)) // MIB


def test_postgres_follows_each_host_unless_the_file_sets_a_value(site: LabCluster) -> None:
    assert share_mb(site, "a", "database") > share_mb(site, "b", "database") > 256
    for host in "ab":
        assert postgres_mb(site, host, "shared_buffers") == share_mb(site, host, "database")
    wanted_mb = share_mb(site, "b", "database") // 8
    wait_until("the upkeep", lambda: postgres_mb(site, "b", "maintenance_work_mem") == wanted_mb, 60)
    assert postgres_mb(site, "b", "work_mem") == 7


def test_mariadb_follows_each_host_and_keeps_that_at_a_reload(site: LabCluster) -> None:
    query = "SELECT @@innodb_buffer_pool_size, @@max_binlog_total_size > 0, @@innodb_temp_data_file_path"
    for host in "ab":
        site.inside(host, "systemctl", "reload", "mariadb")
        expected = [str(share_mb(site, host, "mariadb") * MIB), "1", "ibtmp1:12M:autoextend:max:2048M"]
        assert site.inside(host, "mariadb", "--no-defaults", "--skip-ssl", "-BNe", query).split() == expected


def test_php_and_memcached_follow_their_host(site: LabCluster) -> None:
    children = share_mb(site, "a", "app") // 60
    assert f"at most {children} processes" in site.inside("a", "journalctl", "--grep=^PHP runs")
    assert site.inside("a", "pgrep", "-ax", "memcached").split()[-2:] == ["-m", str(share_mb(site, "a", "pages"))]


def test_valkey_gets_its_share_and_starts_with_it_again(site: LabCluster) -> None:
    line = f"maxmemory:{share_mb(site, 'b', 'cache') * MIB}"
    assert line != f"maxmemory:{256 * MIB}"

    def has_share(host: str) -> bool:
        info = site.design.components["valkey"].probes(site.design.contexts[Member("valkey", host)])[0].collect
        request = agent.encode_request(OBSERVE, {"probes": [probe_entry(info)]}).decode()
        return line in json.loads(site.inside(host, *agent.ARGV, stdin=request))["answer"]["k"]["stdout"].split()

    wait_until("the size", lambda: has_share("b") and has_share("c"), 30)
    since = site.inside("c", "date", "+@%s").strip()
    site.inside("c", "systemctl", "restart", "valkey-server")
    assert has_share("c")
    assert "maxmemory of" not in site.inside("c", "journalctl", "--unit=sizing-*", f"--since={since}")


def test_status_shows_the_shares_and_the_plan_is_empty(site: LabCluster) -> None:
    site.healthy()
    facts = next(member["facts"] for member in site.status()["members"] if member["name"] == "base@b")
    assert (facts["memory"], facts["memory for database"]) == ("8000 MB", f"{share_mb(site, 'b', 'database')} MB")
    assert not site.data("plan")["changes"]
