"""Other people's programs beside a cluster: drivers, clients that take a URL, a syslog server, SQLite and sshd."""

import shutil
import sqlite3
import subprocess
import time
from contextlib import closing

import pytest

from holdfast.engines.app.pooled_drivers import TRIED_DRIVERS
from holdfast.engines.database.pgbouncer.spec import PoolerNames
from holdfast.host.waiting import holds_within
from tests.support import drivers, url_clients
from tests.support.lab.cluster import own_cluster
from tests.support.project import DATA
from tests.support.rig import CLIENT_PACKAGES

pytestmark = [pytest.mark.lab, pytest.mark.long]

NETWORK, CHECKED = "10.149.9", "    pooled_driver_checked: true\n"
URL_PACKAGES = [name for name in CLIENT_PACKAGES if name.startswith(("node", "php", "python"))]
SPEC = f"""\
name: others
hosts: {{a: {NETWORK}.11, b: {NETWORK}.12, c: {NETWORK}.13}}
layers:
  edge: {{hosts: [a]}}
  dcs: {{hosts: [a]}}
  database: {{hosts: [a]}}
  mariadb: {{kind: database, engine: galera, hosts: [a]}}
  cache: {{hosts: [a]}}
  uploads: {{kind: files}}
  logs: {{hosts: [a], forward: {{archive: {{kind: syslog, url: "tcp://127.0.0.1:6601"}}}}}}
  backup: false
  app:
    source: pooled
    command: uvicorn web:app --host $HOST --port $PORT --lifespan off
    packages: [uvicorn, {", ".join(drivers.PACKAGES)}]
    domains: [app.test]
    files: [uploads]
    cache: none
    database: database
    database_tls: false
    database_pooling: true
{CHECKED}\
  urls:
    kind: app
    hosts: [a]
    source: url_clients
    command: python3 -m http.server --bind $HOST $PORT
    health: tcp
    packages: [{", ".join(URL_PACKAGES)}]
    domains: [urls.test]
    database: mariadb
"""
AS_APP = ("/usr/local/lib/holdfast/app-run", "/opt/holdfast/app/current")
RELAY_PORT, LIBRARIES = 5003, "/usr/local/lib/clients"
# With its defaults, it closes the connection at a message of over 64 kB.
SYSLOG_SERVER = """@version: 4.8
log { source { syslog(ip(127.0.0.1) port(6601) transport(tcp)); }; destination { file("/root/lines"); }; };
"""
WRITE_LINES = """
import socket, sys
journal = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
for text in ("x" * 100_000, *(f"{sys.argv[1]} {number}" for number in range(200))):
    journal.sendto(f"MESSAGE={text}\\n".encode(), "/run/systemd/journal/socket")
"""
PENALTY_FILE = "/etc/ssh/sshd_config.d/penalty.conf"


def write_source(folder):
    for source in ("running/pooled", "drivers"):
        shutil.copytree(DATA / source, folder / "pooled", dirs_exist_ok=True)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with own_cluster(tmp_path_factory, "others", SPEC, "url_clients", write_source=write_source) as made:
        made.holdfast("apply", "-y", timeout_s=1800)
        made.ready(300)
        yield made


def read_while_deleting(cluster, driver, port):
    def sql(statement):
        return cluster.inside("a", *AS_APP, "sh", "-c", 'psql -qAt "$DATABASE_URL" -c "$0"', statement)

    argv = (*AS_APP, *drivers.client_argv(driver, port, "."))
    return drivers.read_while_deleting(sql, lambda lines: cluster.inside("a", *argv, stdin=lines, timeout_s=300))


@pytest.mark.parametrize("driver", TRIED_DRIVERS)
def test_a_tried_driver_gives_the_same_results_directly_and_pooled(cluster, driver):
    for port in (RELAY_PORT, PoolerNames(cluster.design.spec.layers["app"]).port):
        assert read_while_deleting(cluster, driver, port) == drivers.RIGHT_RESULT


def test_pg8000_is_not_pooled_unasked(cluster):
    accepted = cluster.file.read_text()
    cluster.file.write_text(accepted.replace(CHECKED, ""))
    try:
        done = cluster.holdfast("apply", "-y", expect=None)
    finally:
        cluster.file.write_text(accepted)
    assert done.returncode
    assert "pooled_driver_checked" in done.stderr


@pytest.mark.parametrize(("engine", "variable"), [("valkey", "CACHE_URL"), ("galera", "DATABASE_URL")])
def test_all_clients_take_the_default_url(cluster, engine, variable):
    unpack = cluster.lab.shell_argv("a", ("sh", "-c", f"mkdir -p {LIBRARIES}; tar -x -C {LIBRARIES}"))
    archive = subprocess.run(("tar", "-cC", url_clients.fetch_libraries(), "."), capture_output=True, check=True)
    subprocess.run(unpack, input=archive.stdout, check=True)
    run = ("app", "run", "--app", "urls", "--", "env")
    search_paths = (f"PYTHONPATH={LIBRARIES}/python", f"NODE_PATH={LIBRARIES}/node_modules")
    results = []
    for program in url_clients.PROGRAMS.items():
        output = cluster.holdfast(*run, *search_paths, *program, variable, timeout_s=600).stdout
        results += url_clients.read_results(output)
    assert len(results) == url_clients.CLIENT_COUNTS[engine]
    assert {name: error for name, error in results if error} == {}


def test_a_long_line_does_not_cost_a_syslog_server_the_following_ones(cluster):
    def count(word):
        return int(cluster.inside("a", "grep", "-ac", f"{word} [0-9]*$", "/root/lines", check=False) or 0)

    word = f"after{time.time_ns()}"
    cluster.inside("a", "tee", "/root/server.conf", stdin=SYSLOG_SERVER)
    files = ("--cfgfile=/root/server.conf", "--persist-file=/root/persist", "--pidfile=/root/pid", "-c", "/root/ctl")
    # The lines are written first, so that they are sent in one go.
    cluster.inside("a", "python3", "-c", WRITE_LINES, word)
    cluster.inside("a", "systemd-run", "--collect", "--unit=receiver", "syslog-ng", "-F", "--no-caps", *files)
    try:
        holds_within(lambda: count(word) >= 200, 90, 2)
        assert count(word) == 200
    finally:
        cluster.inside("a", "systemctl", "stop", "receiver")


def test_an_uploaded_sqlite_file_stops_no_release(cluster, tmp_path):
    with closing(sqlite3.connect(tmp_path / "upload")) as database:
        database.execute("CREATE TABLE notes (text)")
    upload = "/var/lib/app/uploads/holiday.jpg"
    store = cluster.lab.shell_argv("b", (*AS_APP, "dd", "status=none", f"of={upload}"))
    subprocess.run(store, input=(tmp_path / "upload").read_bytes(), check=True)
    (cluster.folder / "pooled/version").write_text(str(time.time()))
    # A timer runs this search.
    search = ("systemctl", "start", "app-sqlite.service")
    try:
        for _ in range(2):
            cluster.inside("b", *search, check=False)
        cluster.holdfast("apply", "-y")
        cluster.holdfast("release", "--app", "app", "-y", timeout_s=900)
    finally:
        cluster.inside("b", *AS_APP, "rm", upload)
        cluster.inside("b", *search)


def test_a_host_whose_sshd_turns_us_away_is_not_given_up(cluster, tmp_path):
    """The survivor does not reach the others either, so only SSH can show that they are alive."""
    subprocess.run(("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "unknown"), check=True)
    options = ("BatchMode=yes", "IdentitiesOnly=yes", "StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null")
    log_in = ("ssh", "-F", "/dev/null", "-i", tmp_path / "unknown", *(f"-o{option}" for option in options))
    before = cluster.file.read_text()
    try:
        for host in "bc":
            cluster.inside(host, "tee", PENALTY_FILE, stdin="PerSourcePenalties authfail:600 noauth:600\n")
            cluster.inside(host, "systemctl", "restart", "ssh")
            target = f"root@{cluster.design.spec.host(host).address}"
            assert b"denied" in subprocess.run((*log_in, target, "true"), capture_output=True, check=False).stderr
        with cluster.cut_between("a", "bc"):
            said = " ".join(cluster.holdfast("restore", "--survivor", "a", expect=None).stderr.split())
    finally:
        for host in "bc":
            cluster.inside(host, "sh", "-c", f"rm -f {PENALTY_FILE}; systemctl restart ssh")
    assert "cannot tell whether" in said
    assert "PerSourcePenalties" in said
    assert cluster.file.read_text() == before
