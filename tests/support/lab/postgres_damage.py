"""Ways to harm one PostgreSQL member of the lab of `test_database_integrity.py`."""

from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.lab.engines import Database

DATA = "/var/lib/postgresql/17/intact"
VICTIM = """
CREATE EXTENSION IF NOT EXISTS pg_buffercache;
DROP TABLE IF EXISTS victim;
CREATE TABLE victim WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 1000) AS id;
CHECKPOINT;
SELECT count(pg_buffercache_evict(bufferid)) FROM pg_buffercache WHERE relfilenode = pg_relation_filenode('victim');
SELECT pg_relation_filepath('victim');
"""


def corrupt_page(database: Database, leader: str) -> None:
    """Overwrite 64 bytes of a new table on the leader's disk, and fail to read it."""
    path = f"{DATA}/{database.sql(VICTIM, leader).split()[-1]}"
    overwrite = ("dd", "if=/dev/urandom", f"of={path}", "bs=64", "seek=64", "count=1", "conv=notrunc,fsync")
    database.cluster.inside(leader, *overwrite)
    assert not database.sql("SELECT count(*) FROM victim", leader, check=False)


@contextmanager
def without_replication(database: Database, host: str) -> Iterator[None]:
    """Keep a host's PostgreSQL from reaching the other members while the block runs."""
    rules = """table inet unreplicated { chain output { type filter hook output priority 0;
        meta skuid postgres tcp dport 5432 reject with tcp reset; }; }"""
    database.cluster.inside(host, "nft", "-f", "-", stdin=rules)
    try:
        yield
    finally:
        database.cluster.inside(host, "nft", "delete", "table", "inet", "unreplicated")


def snapshot_data(database: Database, host: str) -> None:
    """Copy a running member's data directory, as a snapshot of its disk would."""
    pids = f"$(head -n 1 {DATA}/postmaster.pid) $(pgrep -P $(head -n 1 {DATA}/postmaster.pid))"
    script = f'pids="{pids}"; kill -STOP $pids; cp -a {DATA} {DATA}.snapshot; kill -CONT $pids; true'
    database.cluster.inside(host, "sh", "-c", script)


def revert_data(database: Database, host: str) -> None:
    """Start a member with the data of `snapshot_data`."""
    script = f"systemctl stop patroni; rm -r {DATA}; mv {DATA}.snapshot {DATA}; systemctl start --no-block patroni"
    database.cluster.inside(host, "sh", "-ec", script)
