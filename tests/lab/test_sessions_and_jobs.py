"""By default, a restore ends PHP's sessions wherever they are stored, and a full cache keeps its jobs."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.lab.cluster import LabCluster, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

COMMAND_S = 400.0
ADDRESS = "10.157.2.11"
SPEC = f"""\
name: sessions
hosts: {{a: {ADDRESS}}}
layers:
  edge: {{}}
  filed: {{kind: app, source: site, php: ., domains: [filed.test], cache: none}}
  cached: {{kind: app, source: site, php: ., domains: [cached.test]}}
  apart: {{kind: app, source: site, php: ., domains: [apart.test], cache: none, database: none}}
  database: {{}}
  cache: {{maxmemory: 8mb}}
"""
PAGE = "<?php session_start(); echo ini_get('session.save_handler'), ' ', $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1;"
# Sends the commands on standard input to the cache, as the application.
VALKEY = r""". /etc/holdfast/app-cached.env; url=${CACHE_URL%%\?*}; login=${url%@*}
REDISCLI_AUTH=${login##*:} valkey-cli --user app --cacert /etc/holdfast/ca.crt -u "rediss://${url#*@}" """
JOB_COUNT = 100
# Five times as much as the cache holds.
ENTRY_COUNT, ENTRY = 2000, "x" * 20_000


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    def write_site(folder: Path) -> None:
        (folder / "site").mkdir(exist_ok=True)
        (folder / "site/index.php").write_text(PAGE)

    with own_cluster(tmp_path_factory, "sessions", SPEC, write_source=write_site) as cluster:
        cluster.holdfast("apply", "-y", timeout_s=COMMAND_S)
        yield cluster


def visit_sites(site: LabCluster) -> list[str]:
    """Return where each site stores the visitor's session, and how many visits that session has counted."""
    curl = ("curl", "-sSk", "--cookie", "/run/jar", "--cookie-jar", "/run/jar", "--connect-to", f"::{ADDRESS}:")
    return [site.inside("a", *curl, f"https://{name}.test/") for name in ("filed", "cached", "apart")]


def ask_cache(site: LabCluster, *commands: str) -> str:
    return site.inside("a", "bash", "-c", VALKEY, stdin="".join(f"{command}\n" for command in commands))


def fill_cache(site: LabCluster, name: str, expiry: str = "") -> str:
    return ask_cache(site, *(f"SET {name}:{number} {ENTRY} {expiry}" for number in range(ENTRY_COUNT)))


def count_jobs(site: LabCluster) -> list[int]:
    return [int(count) for count in ask_cache(site, "LLEN queue", "ZCARD delayed").split()]


def test_a_restore_ends_the_sessions_of_the_databases_sites(site: LabCluster) -> None:
    site.holdfast("backup", "run", "-y", timeout_s=COMMAND_S)
    visit_sites(site)
    assert visit_sites(site) == ["files 2", "redis 2", "files 2"]
    print(site.holdfast("restore", "--latest", "-y", timeout_s=COMMAND_S).stderr)
    site.ready()
    assert visit_sites(site) == ["files 1", "redis 1", "files 3"]


def test_a_full_cache_keeps_queued_jobs(site: LabCluster) -> None:
    ask_cache(site, *(f"RPUSH queue job-{number}\nZADD delayed 1 job-{number}" for number in range(JOB_COUNT)))
    assert set(fill_cache(site, "page", "EX 3600").split()) == {"OK"}
    assert ask_cache(site, "EXISTS page:0", f"EXISTS page:{ENTRY_COUNT - 1}").split() == ["0", "1"]
    assert count_jobs(site) == [JOB_COUNT, JOB_COUNT]
    assert re.search(r"OOM command not allowed", fill_cache(site, "lasting"))
    assert count_jobs(site) == [JOB_COUNT, JOB_COUNT]
    assert ask_cache(site, "LPOP queue").strip() == "job-0", "workers can still empty the queue"

    # The same load does evict the jobs under the other policy.
    site.edit("8mb", "8mb, eviction: allkeys-lru")
    site.holdfast("apply", "-y", timeout_s=COMMAND_S)
    assert set(fill_cache(site, "page", "EX 3600").split()) == {"OK"}
    assert count_jobs(site) == [0, 0]
