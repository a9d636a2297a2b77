"""Two MariaDB layers on the same three hosts: the superuser of one reaches neither data nor backups of the other.

The break-in is imitated: root grants an application all privileges, and runs commands as the server's user.
"""

import gzip
import secrets
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.backups import STATE_FOLDER
from holdfast.engines.backup.restic.build import database_endpoint
from holdfast.engines.database.mariadb.names import GaleraPorts, names_of, ports_of
from holdfast.engines.database.mariadb.service.layer_names import GaleraNames
from holdfast.engines.edge.haproxy.build import ports_of as router_ports_of
from holdfast.features.app_export.streams import DUMP_FILE
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.engines import only
from tests.support.lab.hosting import as_user, readable, sql

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.sequential,
    only("galera", reason="an application cannot become the superuser of PostgreSQL"),
]

APP = "kind: app, source: hosted, health: /, command: python3 -m http.server"
SHOP = f"""\
  shop: {{{APP} 8001, port: 8001, domains: [shop.test], database: shopdb}}
  shopdb: {{kind: database, engine: galera}}
"""
# Its name sorts before that of the layer that exists already.
BLOG = f"""\
  blog: {{{APP} 8002, port: 8002, domains: [blog.test], database: blogdb}}
  blogdb: {{kind: database, engine: galera}}
"""
SPEC = f"""\
name: layers
hosts: {{a: 10.86.31.11, b: 10.86.31.12, c: 10.86.31.13}}
layers:
  backup: {{to: [{{hosts: [a]}}]}}
{SHOP}"""
MARKS = {app: f"only-{secrets.token_hex(8)}" for app in ("shop", "blog")}
BOTH_WAYS = pytest.mark.parametrize(("attacker", "victim"), [("shop", "blog"), ("blog", "shop")])
# Has the server connect to another one, and prints the outcome.
REPLICATE = """
CHANGE MASTER 'theft' TO MASTER_HOST = '10.86.31.12', MASTER_PORT = {port}, MASTER_USER = 'thief', MASTER_SSL = 1,
    MASTER_SSL_VERIFY_SERVER_CERT = 0;
START SLAVE 'theft' IO_THREAD; DO SLEEP(3); SHOW SLAVE 'theft' STATUS; STOP SLAVE 'theft'; RESET SLAVE 'theft' ALL;
"""
CONNECT = 'timeout 5 bash -c ": < /dev/tcp/$0/$1" 2> /dev/null && echo open'


def names(cluster: LabCluster, app: str) -> GaleraNames:
    return names_of(cluster.design.spec, cluster.design.spec.layers[f"{app}db"])


def ports(cluster: LabCluster, app: str) -> GaleraPorts:
    return ports_of(cluster.design.spec, cluster.design.spec.layers[f"{app}db"])


def pages(cluster: LabCluster, app: str) -> list[str]:
    return sql(cluster, "SELECT body FROM pages ORDER BY body", f"app-{app}").split()


def plant_mark(cluster: LabCluster, app: str) -> None:
    statements = f"CREATE TABLE pages (body VARCHAR(99) PRIMARY KEY); INSERT INTO pages VALUES ('{MARKS[app]}')"
    assert sql(cluster, statements, f"app-{app}") == ""


def invocations(cluster: LabCluster, app: str) -> list[str]:
    """The identifiers that systemd gave the last starts of a layer's servers and status services."""
    units = (names(cluster, app).unit, names(cluster, app).status_unit)
    argv = ("systemctl", "show", "--property=InvocationID", "--value", *units)
    identifiers = [identifier for host in cluster.hosts for identifier in cluster.inside(host, *argv).split()]
    assert len(identifiers) == 6
    return identifiers


@pytest.fixture(scope="module")
def layers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "layers", SPEC, "hosted") as cluster:
        yield cluster


def test_a_second_layer_comes_without_a_restart_of_the_first(layers: LabCluster) -> None:
    layers.holdfast("apply", "-y", timeout_s=900)
    plant_mark(layers, "shop")
    before = invocations(layers, "shop")
    layers.edit(SHOP, SHOP + BLOG)
    layers.holdfast("apply", "-y", timeout_s=900)
    plant_mark(layers, "blog")
    assert (names(layers, "shop").user, names(layers, "blog").user) == ("mysql", "mariadb-blogdb")
    assert invocations(layers, "shop") == before
    assert pages(layers, "shop") == [MARKS["shop"]]
    layers.holdfast("backup", "run", "-y", timeout_s=600)


@BOTH_WAYS
def test_a_superuser_reaches_no_other_layer_with_sql(layers: LabCluster, attacker: str, victim: str) -> None:
    def as_superuser(statements: str) -> str:
        return sql(layers, statements, f"app-{attacker}")

    def as_administrator(statement: str) -> None:
        layers.inside("a", *names(layers, attacker).client_argv("mariadb", "--execute", statement))

    assert "denied" in as_superuser("SELECT User FROM mysql.global_priv")
    as_administrator(f"GRANT ALL ON *.* TO app_{attacker}")
    try:
        accounts = as_superuser("SELECT User FROM mysql.global_priv; SHOW DATABASES")
        assert "root" in accounts
        assert f"app_{victim}" not in accounts
        assert as_superuser(f"SELECT LOAD_FILE('{names(layers, victim).accounts_file}')") == "NULL\n"
        assert "Access denied for user 'thief'" in as_superuser(REPLICATE.format(port=ports(layers, attacker).sql))
        assert "Can't connect" in as_superuser(REPLICATE.format(port=ports(layers, victim).sql))
    finally:
        as_administrator(f"REVOKE ALL ON *.* FROM app_{attacker}")


@BOTH_WAYS
def test_the_servers_user_reads_no_data_or_key_of_another(layers: LabCluster, attacker: str, victim: str) -> None:
    own, other = names(layers, attacker), names(layers, victim)
    key_files = (f"{other.tls}/group/host.key", "/etc/restic/databases.key", "/etc/restic/databases-blogdb.key")
    keys = [max(layers.inside("a", "cat", path).splitlines(), key=len) for path in key_files]
    password = layers.inside("a", "sh", "-c", f'. /etc/holdfast/app-{victim}.env; echo "$DB_PASSWORD"').strip()
    assert len(set(keys)) == 3
    assert readable(layers, own.user, [], [MARKS[victim], password, *keys], "a") == []
    assert readable(layers, own.user, [], [MARKS[attacker]], "a"), "the search finds the layer's own data"
    for folder in (other.data, other.runtime, STATE_FOLDER, "/etc/restic", "/var/lib/restic", "/var/cache/restic"):
        assert layers.inside("a", "ls", "-A", folder)
        assert "Permission denied" in layers.inside(
            "a", *as_user(own.user), "sh", "-c", f"ls {folder}/* {folder} 2>&1; :"
        )


@BOTH_WAYS
def test_the_servers_user_connects_to_nothing_of_another(layers: LabCluster, attacker: str, victim: str) -> None:
    def is_open(user: str, address: str, port: int) -> bool:
        return layers.inside("a", *as_user(user), "sh", "-c", CONNECT, address, str(port), check=False) == "open\n"

    user, spec, other_ports = names(layers, attacker).user, layers.design.spec, ports(layers, victim)
    database = spec.layers[f"{victim}db"]
    endpoints = [
        (spec.host(host).address, port)
        for host in "ab"
        for port in (other_ports.sql, other_ports.group, other_ports.status)
    ]
    endpoints += [
        ("127.0.0.1", router_ports_of(database)[0]),
        ("10.86.31.11", database_endpoint(spec, database).port),
    ]
    assert [endpoint for endpoint in endpoints if not is_open("root", *endpoint)] == []
    assert [endpoint for endpoint in endpoints if is_open(user, *endpoint)] == []
    assert is_open(user, "10.86.31.12", ports(layers, attacker).sql)
    # Without the firewall, the other layer's members would still refuse this layer's certificate.
    assert layers.let_in("a", other_ports.group) == {names(layers, victim).purpose}


def test_the_second_layer_is_restored_and_the_first_keeps_its_data(layers: LabCluster) -> None:
    before = invocations(layers, "shop")
    # A restore is exact to the second.
    time.sleep(1)
    moment = datetime.now(UTC).isoformat(timespec="seconds")
    for app in MARKS:
        assert sql(layers, "INSERT INTO pages VALUES ('later')", f"app-{app}") == ""
    layers.holdfast("restore", "--layer", "blogdb", "--to", moment, "-y", timeout_s=900)
    layers.ready(180)
    assert pages(layers, "blog") == [MARKS["blog"]]
    assert pages(layers, "shop") == ["later", MARKS["shop"]]
    assert invocations(layers, "shop") == before


def test_commands_act_on_one_layer(layers: LabCluster, tmp_path: Path) -> None:
    shop_leader, blog_leader = layers.leader("shopdb"), layers.leader("blogdb")
    target = next(host for host in layers.hosts if host != blog_leader)
    layers.holdfast("switchover", "--layer", "blogdb", "--to", target, "-y")
    assert (layers.leader("shopdb"), layers.leader("blogdb")) == (shop_leader, target)
    for app, mark in MARKS.items():
        layers.holdfast("app", "export", str(tmp_path / app), "--app", app)
        assert mark.encode() in gzip.decompress((tmp_path / app / DUMP_FILE).read_bytes())
    assert sql(layers, "DELETE FROM pages", "app-blog") == ""
    layers.holdfast("app", "import", str(tmp_path / "blog" / DUMP_FILE), "--app", "blog", "--replace", "-y")
    assert pages(layers, "blog") == [MARKS["blog"]]


def test_the_first_layer_goes_without_a_restart_of_the_second(layers: LabCluster) -> None:
    before = invocations(layers, "blog")
    layers.edit(SHOP, "")
    layers.holdfast("apply", "-y", timeout_s=600)
    assert invocations(layers, "blog") == before
    assert pages(layers, "blog") == [MARKS["blog"]]
    start_debians_unit = "systemctl start mariadb; systemctl is-active mariadb"
    assert layers.inside("a", "sh", "-c", start_debians_unit, check=False) == "inactive\n"
