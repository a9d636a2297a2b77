"""A restore leaves no stale logins, jobs or releases. Backups are apart by application, and hold no zeroed page."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.common.errors import Exit
from holdfast.engines.database.mariadb.service.corruption import PAGE_BYTES
from tests.support.lab.checkout import MARIADB, POSTGRES, TILLS, Till
from tests.support.lab.cluster import LabCluster, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

COMMAND_S = 400.0
APP = """kind: app, source: site, command: sh serve, health: /, files: [uploads], local: [uploads],
    before_release: cat edition, workers: {jobs: {command: sleep infinity}}"""
SPEC = f"""\
name: clean
hosts: {{a: 10.80.91.11, b: 10.80.91.12}}
layers:
  edge: {{hosts: [a]}}
  dcs: {{hosts: [a]}}
  pgtill: {{domains: [pg.example.org], database: database, cache: cache, {APP}}}
  mytill: {{domains: [my.example.org], database: mariadb, cache: pages, hosts: [a], {APP}}}
  database: {{hosts: [a]}}
  mariadb: {{kind: database, engine: galera, hosts: [a]}}
  cache: {{}}
  pages: {{kind: cache, engine: memcached, hosts: [a]}}
  backup: {{to: [{{hosts: [a]}}]}}
"""
# Sends its arguments as one command to the cache of each application.
VALKEY = r""". /etc/holdfast/app-pgtill.env; url=${CACHE_URL%%\?*}; login=${url%@*}
REDISCLI_AUTH=${login##*:} valkey-cli --user app --cacert /etc/holdfast/ca.crt -u "rediss://${url#*@}" "$@" """
MEMCACHED = r'exec 3<>/dev/tcp/10.80.91.11/11211; printf "%s\r\n" "$@" quit >&3; cat <&3'


def write_site(folder: Path) -> None:
    (folder / "site").mkdir(exist_ok=True)
    (folder / "site/serve").write_text('exec python3 -m http.server --bind "$HOST" "$PORT"\n')
    (folder / "site/edition").write_text("first")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "clean", SPEC, write_source=write_site) as cluster:
        cluster.holdfast("apply", "-y", timeout_s=COMMAND_S)
        cluster.holdfast("backup", "run", "-y", timeout_s=COMMAND_S)
        yield cluster


def log_in(site: LabCluster) -> None:
    site.inside("a", "bash", "-c", VALKEY, "-", "SET", "login", "stale")
    site.inside("a", "bash", "-c", MEMCACHED, "-", "set login 0 0 5", "stale")
    assert logged_in(site) == set(TILLS)


def logged_in(site: LabCluster) -> set[Till]:
    answers = {
        POSTGRES: site.inside("a", "bash", "-c", VALKEY, "-", "GET", "login"),
        MARIADB: site.inside("a", "bash", "-c", MEMCACHED, "-", "get login"),
    }
    return {till for till, answer in answers.items() if "stale" in answer}


def worker(site: LabCluster, till: Till, name: str) -> str:
    unit = f"app-{till.app}-worker-jobs"
    return site.inside("a", "systemctl", "show", "--value", f"--property={name}", unit).strip()


def live_edition(site: LabCluster, till: Till) -> str:
    return site.inside("a", "cat", f"/proc/{worker(site, till, 'MainPID')}/cwd/edition")


@pytest.mark.parametrize("till", [MARIADB, POSTGRES], ids=lambda till: till.engine)
def test_the_release_goes_back_and_only_its_own_cache_is_emptied(site: LabCluster, till: Till) -> None:
    (other,) = set(TILLS) - {till}
    site.inside("a", *till.client, "CREATE TABLE precious (id INT PRIMARY KEY)")
    time.sleep(2)
    moment = datetime.now(UTC).isoformat()
    time.sleep(2)
    (site.folder / "site/edition").write_text("second")
    site.holdfast("release", "--app", till.app, "-y")
    log_in(site)
    other_worker = worker(site, other, "MainPID")
    said = site.holdfast("restore", "--layer", till.database, "--to", moment, "-y", timeout_s=COMMAND_S).stderr
    print(said)
    assert "caches are emptied" in said
    assert (logged_in(site), live_edition(site, till)) == ({other}, "first")
    assert worker(site, other, "MainPID") == other_worker


def test_workers_stay_stopped_until_an_interrupted_restore_has_emptied_the_cache(site: LabCluster) -> None:
    log_in(site)
    site.inside("a", *POSTGRES.client, "CREATE TABLE doomed (id INT); INSERT INTO doomed VALUES (1)")
    site.inside("a", *POSTGRES.client, "DROP TABLE doomed")
    with site.running("restore", "--before-drop", "-y") as process:
        asks = ("sh", "-c", 'until "$@" | grep -q 1; do sleep 0.2; done', "-")
        site.inside("a", *asks, *POSTGRES.client, "SELECT id FROM doomed", timeout_s=COMMAND_S)
        process.kill()
    assert (worker(site, POSTGRES, "ActiveState"), logged_in(site)) == ("inactive", set(TILLS))
    assert "continuing the restore" in site.holdfast("restore", "--before-drop", "-y", timeout_s=COMMAND_S).stderr
    assert (worker(site, POSTGRES, "ActiveState"), logged_in(site)) == ("active", {MARIADB})


def test_a_failed_restore_starts_the_application_with_its_cache(site: LabCluster) -> None:
    log_in(site)
    tool = "/usr/local/lib/holdfast/pgbackrest-tool"
    refusing = f'#!/bin/sh\n[ "$1" != restore ] && exec {tool}.real "$@"\n'
    site.inside("a", "cp", "-a", tool, f"{tool}.real")
    try:
        site.inside("a", "tee", tool, stdin=refusing)
        print(site.holdfast("restore", "--latest", "-y", expect=1, timeout_s=COMMAND_S).stderr)
    finally:
        site.inside("a", "mv", f"{tool}.real", tool)
    site.ready()
    assert logged_in(site) == set(TILLS)


def test_a_host_has_only_the_keys_of_its_own_applications(site: LabCluster) -> None:
    for host, till in (("a", MARIADB), ("b", POSTGRES)):
        site.inside(host, "touch", f"/var/lib/app-{till.app}/uploads/private")
    site.inside("a", "/usr/local/lib/holdfast/restic-files", "run", timeout_s=COMMAND_S)
    site.inside("b", "/usr/local/lib/holdfast/restic-files", "run", timeout_s=COMMAND_S)
    assert site.inside("b", "sh", "-c", "ls /etc/restic/files-*.key").split() == ["/etc/restic/files-pgtill.key"]
    common = ("restic", "--repo=/var/lib/restic/repository", "--password-file=/etc/restic/key", "--no-lock")
    assert "private" not in site.inside("a", *common, "find", "private")
    site.inside("b", "rm", "/var/lib/app-pgtill/uploads/private")
    site.holdfast("restore", "--layer", "pgtill", "--latest", "--missing", "-y")
    site.inside("b", "test", "-e", "/var/lib/app-pgtill/uploads/private")


def test_a_zeroed_page_that_is_still_in_memory_is_not_backed_up(site: LabCluster) -> None:
    fill = "CREATE TABLE victim (id INT PRIMARY KEY, body CHAR(200)) SELECT seq id, seq body FROM seq_1_to_1000"
    site.inside("a", *MARIADB.client, f"{fill}; FLUSH TABLES victim FOR EXPORT; UNLOCK TABLES")
    page = ("of=/var/lib/mysql/app_mytill/victim.ibd", f"bs={PAGE_BYTES}", "seek=10", "count=1")
    site.inside("a", "dd", "if=/dev/zero", *page, "conv=notrunc,fsync")
    site.holdfast("backup", "run", "-y", expect=1)
    problems = " ".join(site.holdfast("backup", "check", expect=Exit.DEGRADED).stderr.split())
    assert "page 10 of app_mytill/victim.ibd is zeroed" in problems
