"""Ways to harm one PostgreSQL member of the lab of `test_database_integrity.py`."""

from lab.engines import Database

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
