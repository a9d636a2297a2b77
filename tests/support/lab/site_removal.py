"""What each database engine must not leave behind when a site is removed."""

from typing import NamedTuple

from holdfast.core.contract.context import TUNNEL_INTERFACE
from holdfast.core.contract.hooks.site_state import IN_CHARGE, TERM_FILE
from holdfast.engines.system.wireguard.build import PROGRAM
from tests.support.lab.cluster import LabCluster
from tests.support.lab.engines import GALERA, POSTGRES, Database
from tests.support.lab.host_changes import assert_cleared

SHARED_FOLDER = "/srv/files/uploads"
LEFT_ON_HOST = f"""
systemctl list-units --all --no-legend '*-site*' '*-mirror*'
ls -d /etc/systemd/system/*-site* {TERM_FILE} {IN_CHARGE} {SHARED_FOLDER}/.mirror.*
"""


class Setup(NamedTuple):
    """An engine's test database, and its queries: for ``max_connections``, and for what a second site has left.

    WireGuard and S3 need no particular database, so each lab has one of them.
    """

    database: str
    limit: str
    leftovers: str
    wireguard: bool = False
    s3: bool = False


SETUPS = {
    POSTGRES: Setup(
        "app",
        "SHOW max_connections",
        "SELECT slot_name FROM pg_replication_slots WHERE slot_name = 'other_site'",
        wireguard=True,
    ),
    GALERA: Setup(
        "holdfast_drill",
        "SELECT @@max_connections",
        "SELECT user FROM mysql.user WHERE user = 'holdfast_site'; SHOW DATABASES LIKE 'holdfast_site'",
        s3=True,
    ),
}


def left_of_sites(database: Database, host: str) -> str:
    on_host = database.cluster.inside(host, "sh", "-c", LEFT_ON_HOST, check=False)
    return on_host + database.sql(SETUPS[database.engine].leftovers, host)


def assert_gone(cluster: LabCluster, gone: str) -> None:
    """A host is cleared, and only those of the file are let into the tunnel."""
    assert_cleared(cluster, gone)
    cluster.inside(gone, "test", "!", "-e", TERM_FILE)
    assert TUNNEL_INTERFACE not in cluster.inside(gone, "ip", "link")
    if not cluster.design.spec.wireguard:
        return
    keys = {host: cluster.inside(host, PROGRAM, "show").strip() for host in cluster.hosts}
    for host, own in keys.items():
        assert {own, *cluster.inside(host, "wg", "show", TUNNEL_INTERFACE, "peers").split()} == set(keys.values())
