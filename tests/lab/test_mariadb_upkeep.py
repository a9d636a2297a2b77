"""Galera, shared files and their backups in the second year: restored, rotated, patched, moved."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from holdfast.engines.files.gluster.build import PROGRAM
from holdfast.host.waiting import wait_until
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.credentials import all_replaced
from tests.support.lab.engines import GALERA, Database, only
from tests.support.lab.host_changes import apply, assert_cleared, name_hosts, start_machines
from tests.support.lab.measurements import Measured
from tests.support.lab.patching import patch, set_up, suffix
from tests.support.lab.updates import having, publish

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    only("galera", reason="`test_people.py`, `test_patch.py` and `test_hosts.py` do the same to PostgreSQL's shop"),
]

COMMAND_S = 1500.0
SPEC = """\
name: others
hosts: {a: 10.86.1.11, b: 10.86.1.12, c: 10.86.1.13}
layers:
  app: {source: well, command: python3 well.py, files: [uploads]}
  database: {engine: galera}
  uploads: {kind: files}
  backup: {to: [{hosts: [b, c]}]}
"""
FOLDER, COPY = "/var/lib/app/uploads", "/var/lib/files/uploads/app"
UPLOADS = f"""
while sleep 0.5; do
    name=$(date +%s%N)
    echo $name | dd status=none of={FOLDER}/$name && echo $name
done
"""
# Logs in anew each time, as PHP does, with the password that the running application was started with.
LOGINS = r"""
while sleep 0.5; do
    pid=$(systemctl show --property=MainPID --value app.service)
    export $(tr '\0' '\n' </proc/$pid/environ | grep ^DB_) >/dev/null
    MYSQL_PWD=$DB_PASSWORD mariadb -h $DB_HOST -P $DB_PORT -u $DB_USER --ssl-ca=$DB_SSL_CA -Ne "SELECT 'in'" 2>&1
done
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "others", SPEC, "well") as made:
        yield set_up(made)


def database_of(site: LabCluster) -> Database:
    return Database(site, GALERA, "holdfast_drill")


@contextmanager
def meanwhile(site: LabCluster, script: str) -> Iterator[list[str]]:
    """Run a script on host c during the block; afterwards the list has the lines that it printed."""
    lines: list[str] = []
    site.inside("c", "tee", "/run/client.sh", stdin=f"exec >/run/client 2>&1\n{script}")
    site.inside("c", "systemd-run", "--unit=client", "--collect", "sh", "/run/client.sh")
    try:
        yield lines
    finally:
        site.inside("c", "systemctl", "stop", "client")
    lines += site.inside("c", "cat", "/run/client").splitlines()


def test_deleted_uploads_come_back_on_every_host(site: LabCluster) -> None:
    def run(host: str, script: str) -> str:
        return site.inside(host, "runuser", "-u", "app", "--", "sh", "-ec", f"cd {FOLDER}; {script}")

    run("b", "mkdir -p 2026; echo photo > 2026/cake; echo old > 2026/menu")
    site.holdfast("backup", "run", "-y")
    run("c", "rm 2026/cake; echo new > 2026/menu")
    site.holdfast("restore", "--layer", "app", "--latest", "--missing", "-y")
    assert {run(host, "cat 2026/*") for host in site.hosts} == {"photo\nnew\n"}
    site.holdfast("restore", "--layer", "app", "--latest", "-y")
    assert {run(host, "cat 2026/*") for host in site.hosts} == {"photo\nold\n"}


def test_they_take_new_secrets_and_refuse_the_old_ones(site: LabCluster, measured: Measured) -> None:
    with all_replaced(site, site, measured), meanwhile(site, LOGINS) as logins:
        assert "not replaced: backup/files" in site.holdfast("secret", "rotate", "-y", timeout_s=COMMAND_S).stderr
    answers = Counter(logins)
    measured("logins to the database", str(dict(answers)))
    assert answers["in"]
    assert [each for each in answers if "denied" in each or "certificate" in each] == []
    # Connections outlive certificates. With a host that starts anew, all others must make new ones.
    site.power("off", "b")
    site.power("on", "b")
    site.ready(within_s=300.0)
    site.holdfast("backup", "run", "-y")
    site.holdfast("plan", "--exit-code")


def test_a_joiner_does_not_keep_the_gtid_domain_of_its_donor(site: LabCluster) -> None:
    """A cluster that began without a binlog has domain 0, of which backups archive nothing."""
    database = database_of(site)
    joiner, *donors = site.hosts
    for host in donors:
        database.sql("SET GLOBAL wsrep_gtid_domain_id = 0", host)
    try:
        site.inside(joiner, "systemctl", "restart", "mariadb.service")
        # The cluster is degraded meanwhile, because the donors have drifted.
        wait_until("it to join", lambda: "Synced" in database.sql("SHOW STATUS", joiner, check=False), 120.0, 1.0)
        assert database.sql("SELECT @@wsrep_gtid_domain_id", joiner) == "1"
    finally:
        for host in donors:
            database.sql("SET GLOBAL wsrep_gtid_domain_id = 1", host)


def test_an_update_reaches_the_processes_that_have_the_data(site: LabCluster) -> None:
    def servers() -> set[tuple[str, str]]:
        ask = ("pidof", "mariadbd", "glusterfsd")
        return {(host, pid) for host in site.hosts for pid in site.inside(host, *ask).split()}

    new, before, newest = suffix(), servers(), database_of(site).mark("a")
    for package in ("libglusterfs0", "galera-4"):
        publish(site, package, new)
    patch(site, "libglusterfs0", "galera-4")
    site.ready()
    assert having(site, "galera-4", new) == site.hosts
    assert before.isdisjoint(servers())
    assert database_of(site).marks() == {newest}


def test_a_host_is_exchanged_and_comes_back_for_a_dead_one(site: LabCluster, measured: Measured) -> None:
    site.edit("kind: files", "kind: files, hosts: [a, b, c]")
    name_hosts(site, a=11, b=12, c=13, d=14)
    start_machines(site)
    assert len(site.lab.plan.machines) == 4
    site.file.write_text(site.spec)
    site.inside("c", "touch", f"{FOLDER}/deleted")
    with meanwhile(site, UPLOADS) as uploads:
        name_hosts(site, b=12, c=13, d=14)
        apply(site)
        assert_cleared(site, "a")
        site.inside("d", "rm", f"{FOLDER}/deleted")
        newest = database_of(site).mark("d")
        site.power("off", "d")
        name_hosts(site, a=11, b=12, c=13)
        apply(site, "--without", "d")
    measured("uploads, none failed", len(uploads))
    assert uploads
    assert [line for line in uploads if not line.isdigit()] == []
    assert database_of(site).marks() == {newest}
    for host in site.hosts:
        missing = set(uploads).difference(site.inside(host, "grep", "-rh", "", COPY).split())
        assert not missing, (host, uploads[-1], [site.inside(each, PROGRAM, "status") for each in site.hosts])
        assert "deleted" not in site.inside(host, "ls", COPY)
