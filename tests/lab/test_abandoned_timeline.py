"""A site that has lost its data directory does not restore a timeline that a site switch has abandoned."""

from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from holdfast.engines.backup.pgbackrest.build import REPOSITORY, UPKEEP_UNIT
from holdfast.engines.database.postgres.service.lineage import ACCEPT_OLDER_MARKER
from tests.support.lab.edges import seconds_until
from tests.support.lab.engines import POSTGRES, Database, machines_for, only
from tests.support.lab.site_backups import FOLLOWS_S, restore

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    only("postgres", reason="only PostgreSQL's backups have timelines that a switch abandons"),
]

SPEC = """\
name: fork
sites: {north: {}, south: {standby: true}}
hosts: {a: 10.157.3.11, z: {address: 10.157.4.11, site: south}}
layers:
  backup: {}
  database: {}
"""
DATA = "/var/lib/postgresql/17/fork"
# Keeps the backup that a switch starts from being made, and copies the repository as it is before the switch.
HOLD_BACKUPS = f"""
mkdir --parents /run/systemd/system/{UPKEEP_UNIT}.d
printf '[Unit]\\nConditionPathExists=/nowhere\\n' > /run/systemd/system/{UPKEEP_UNIT}.d/hold.conf
systemctl daemon-reload
cp --archive {REPOSITORY} {REPOSITORY}.before
"""
# With the WAL that was archived since the switch, a recovery would find its way to the current timeline.
LOSE_DATA_AND_NEW_WAL = f"""
systemctl stop patroni
rm -r {DATA} {REPOSITORY}/archive
cp --archive {REPOSITORY}.before/archive {REPOSITORY}
"""


@pytest.fixture
def database(request: pytest.FixtureRequest) -> Iterator[Database]:
    with machines_for(request, SPEC) as cluster:
        cluster.holdfast("apply", "-y", timeout_s=900)
        yield Database(cluster, POSTGRES, "postgres")


def test_the_latest_backup_is_refused_if_it_lacks_the_other_sites_writes(database: Database) -> None:
    cluster = database.cluster
    cluster.holdfast("backup", "run", "-y")
    database.mark("a")
    seconds_until(lambda: database.has_table("mark", "z"))
    with cluster.cut_between(["a"], ["z"]):
        abandoned = database.mark("a")
        cluster.holdfast("backup", "run", "-y", "--without", "z")
        cluster.power("off", "a")
    cluster.holdfast("site", "switch", "south", "--lost", "north", "-y")
    current = database.mark("z")
    cluster.power("on", "a")
    cluster.healthy(FOLLOWS_S)
    cluster.inside("a", "sh", "-ec", HOLD_BACKUPS)
    cluster.holdfast("site", "switch", "north", "-y")
    assert database.marks() == {current}

    cluster.inside("a", "sh", "-ec", LOSE_DATA_AND_NEW_WAL, timeout_s=120)
    refusal = restore(cluster, "--latest", expect=1)
    print(refusal)
    assert "may restore an abandoned timeline" in refusal
    assert "--latest first" in restore(cluster, "--to", datetime.now(UTC).isoformat(), expect=1)
    assert database.sql("SELECT id FROM mark", "a", check=False) == ""
    assert database.marks("z") == {current}

    # The way out that the message names shows what the refusal has prevented.
    cluster.power("off", "z")
    cluster.inside("a", "touch", str(ACCEPT_OLDER_MARKER))
    print(restore(cluster, "--latest", "--without", "z"))
    assert database.marks("a") == {abandoned}
