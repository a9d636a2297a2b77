"""Downloads, jobs and migrations while applications on two hosts are restarted and patched. Nothing retries."""

import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from holdfast.core.contract.hooks.running_work import HOST_LEAVING_FILE
from tests.support.lab.cluster import own_cluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.patching import patch, set_up, suffix
from tests.support.lab.updates import after_install, having, publish

pytestmark = [pytest.mark.lab, pytest.mark.long]

EDGE, STATE = "10.149.8.11", "/var/lib/holdfast/patch"
SPEC = f"""\
name: changes
hosts: {{a: {EDGE}, b: 10.149.8.12}}
layers:
  edge: {{hosts: [a]}}
  dcs: {{hosts: [a]}}
  database: {{hosts: [a]}}
  backup: false
  app:
    source: running/plain
    command: python3 web.py
    domains: [app.test]
    scratch: [.]
    schedule:
      tick: {{command: "cd $STATE_DIRECTORY; echo began >> ticks; sleep 4; echo ended >> ticks", at: "*:*:0/5"}}
      invoices:
        command: cd $STATE_DIRECTORY; echo began >>invoices; until [ -e go ]; do sleep 1; done; echo ended >>invoices
        at: "2099-01-01 03:00"
        stop_within: 1s
  site: {{kind: app, source: running/site, php: ., domains: [site.test], stop_within: 20s, local_sessions: true}}
  pooled:
    kind: app
    hosts: [a]
    source: running/pooled
    command: uvicorn web:app --host $HOST --port $PORT --lifespan off
    packages: [uvicorn, python3-asyncpg]
    database_pooling: true
    domains: [pooled.test]
  wiki:
    kind: app
    package: busybox
    command: busybox httpd -f -p $HOST:$PORT -h /usr/share/common-licenses
    health: /GPL-3
    domains: [wiki.test]
    before_release: >-
      test ! -e /usr/share/broken-migration;
      psql "$DATABASE_URL" -c "CREATE TABLE IF NOT EXISTS runs (version text)"
      -c "INSERT INTO runs VALUES ('$(dpkg-query -W busybox | cut -f2)')"
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with own_cluster(tmp_path_factory, "changes", SPEC, "running") as made:
        set_up(made).ready()
        yield made


def curl(app, path, *options):
    where = ("--resolve", f"{app}.test:443:{EDGE}", f"https://{app}.test{path}")
    return ("curl", "-skN", "--noproxy", "*", "--max-time", "400", *where, *options)


def ask(app, path):
    return subprocess.run(curl(app, path), capture_output=True, text=True, check=False).stdout


def read(cluster, host, path):
    return cluster.inside(host, "cat", path, check=False)


def sql(cluster, app, statement):
    return cluster.holdfast("app", "db", "--app", app, stdin=statement).stdout


def migrated_versions(cluster):
    query = 'psql "$DATABASE_URL" -Atc "SELECT version FROM runs"'
    return cluster.holdfast("app", "run", "--app", "wiki", "--", "sh", "-c", query).stdout.split()


def ticks(cluster, word):
    return sum(read(cluster, host, "/var/lib/app/ticks").count(word) for host in cluster.hosts)


def runs_jobs(cluster, host):
    return cluster.inside(host, "systemctl", "is-active", "app-scheduler", check=False) == "active\n"


def test_a_new_column_breaks_no_pooled_page(cluster):
    sql(cluster, "pooled", "CREATE TABLE products (id int PRIMARY KEY, name text);")
    assert [ask("pooled", "/products") for _ in range(5)] == ["ok"] * 5
    sql(cluster, "pooled", "ALTER TABLE products ADD COLUMN colour text;")
    assert [ask("pooled", "/products") for _ in range(20)] == ["ok"] * 20


def test_a_download_gets_its_whole_time_and_its_end_is_reported(cluster, measured):
    (cluster.folder / "running/site/version").write_text("2")
    with subprocess.Popen(curl("site", "/?do=export"), stdout=subprocess.PIPE, text=True) as download:
        host = "a" if download.stdout.readline().startswith(EDGE) else "b"
        with ThreadPoolExecutor() as threads, cluster.running("release", "--app", "site", "-y") as release:
            ended = threads.submit(lambda: (download.stdout.read(), time.monotonic()))
            times = {line: time.monotonic() for line in release.stderr}
            print(*times)
            assert release.wait() == 0
    lasted_s = ended.result()[1] - min(at_s for line, at_s in times.items() if f"draining site@{host}" in line)
    measured("the download after the drain (s)", f"{lasted_s:.0f}")
    assert lasted_s >= 2 * 20
    assert "1 request outlasted 20 s" in "".join(times)


def test_a_restart_cuts_neither_a_download_nor_a_frequent_job(cluster):
    with ThreadPoolExecutor() as threads:
        downloads = [threads.submit(ask, "app", "/export/30") for _ in range(4)]
        done = cluster.holdfast("app", "restart", "--app", "app", "-y")
    print(done.stderr)
    assert [download.result().count("row") for download in downloads] == [30] * 4
    assert "was stopped" not in done.stderr
    seconds_until(lambda: ticks(cluster, "began") == ticks(cluster, "ended") > 0, 40)


def test_a_command_avoids_a_host_that_is_being_patched(cluster):
    cluster.inside("a", "install", "-D", "/dev/null", HOST_LEAVING_FILE)
    try:
        assert cluster.holdfast("app", "run", "--app", "app", "--", "printenv", "HOST").stdout == "10.149.8.12\n"
        assert (
            "a is being patched" in cluster.holdfast("app", "run", "--app", "pooled", "--", "true", expect=1).stderr
        )
    finally:
        cluster.inside("a", "rm", HOST_LEAVING_FILE)


def test_a_scheduled_patch_waits_for_a_long_job_and_leaves_the_next_ones_to_another_host(cluster):
    new = suffix()
    publish(cluster, "socat", new, after_install("touch /run/installing; sleep 12"), "b")
    cluster.inside("a", "systemctl", "stop", "app-single")
    seconds_until(lambda: runs_jobs(cluster, "b"), 40)
    cluster.inside("a", "systemctl", "start", "app-single")
    cluster.inside("b", "systemctl", "start", "--no-block", "app-job-invoices")
    cluster.inside("b", "systemctl", "start", "holdfast-patch@schedule.service")
    try:
        seconds_until(lambda: "other hosts go first" in read(cluster, "b", f"{STATE}/log"), 150)
        assert not having(cluster, "socat", new)
        cluster.inside("b", "touch", "/var/lib/app/go")
        seconds_until(lambda: "installing" in cluster.inside("b", "ls", "/run"), 150)
        seconds_until(lambda: runs_jobs(cluster, "a"), 10)
        seconds_until(lambda: read(cluster, "b", f"{STATE}/result.json"), 200)
    finally:
        print(read(cluster, "b", f"{STATE}/log"))
    assert json.loads(read(cluster, "b", f"{STATE}/result.json"))["failure"] == ""
    assert having(cluster, "socat", new) == ["b"]
    assert [read(cluster, host, "/var/lib/app/invoices") for host in "ab"] == ["", "began\nended\n"]
    assert "was stopped" not in read(cluster, "b", f"{STATE}/log")


def test_an_updated_package_is_migrated_once_and_does_not_serve_if_that_fails(cluster):
    (first_version,) = migrated_versions(cluster)
    new = suffix()
    publish(cluster, "busybox", f"{new}.bad", "touch usr/share/broken-migration", "b")
    assert "before_release of wiki failed" in patch(cluster, "busybox", expect=1)
    cluster.inside("b", "systemctl", "start", "app-wiki")
    assert cluster.inside("b", "systemctl", "is-active", "app-wiki", check=False) == "inactive\n"
    assert "patching has stopped here: before_release of wiki failed" in str(cluster.status())
    publish(cluster, "busybox", f"{new}.good")
    patch(cluster, "busybox")
    assert having(cluster, "busybox", f"{new}.good") == ["a", "b"]
    assert migrated_versions(cluster) == [first_version, f"{first_version}{new}.good"]
    cluster.holdfast("plan", "--exit-code")
