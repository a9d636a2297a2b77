"""Damage to the files of a MariaDB member."""

from tests.support.lab.engines import Database

QUARANTINE = "/var/lib/mysql/.copies/quarantine"
PAGE_BYTES = 16384


def damage_file(database: Database, host: str) -> None:
    """Create the table ``victim`` with 1000 rows, and overwrite a part of a leaf page on one host's disk."""
    database.sql(
        "CREATE OR REPLACE TABLE victim (id INT PRIMARY KEY, body CHAR(200));"
        "INSERT INTO victim SELECT seq, seq FROM seq_1_to_1000; FLUSH TABLES victim FOR EXPORT; UNLOCK TABLES",
        host,
    )
    target = (f"of=/var/lib/mysql/{database.name}/victim.ibd", f"seek={10 * PAGE_BYTES + 500}")
    database.cluster.inside(host, "dd", "if=/dev/urandom", *target, "bs=1", "count=64", "conv=notrunc")


def corrupt_page(database: Database, host: str) -> None:
    """Damage ``victim``, push it out of the buffer pool, and read it."""
    damage_file(database, host)
    database.sql(
        "SET GLOBAL innodb_old_blocks_time = 0; SET GLOBAL innodb_buffer_pool_size = 32 * 1024 * 1024;"
        "CREATE TEMPORARY TABLE filler (id INT PRIMARY KEY, body TEXT) ENGINE=InnoDB;"
        "INSERT INTO filler SELECT seq, REPEAT('x', 4000) FROM seq_1_to_20000; SELECT MAX(LENGTH(body)) FROM filler",
        host,
    )
    assert not database.sql("SELECT SUM(LENGTH(body)) FROM victim", host, check=False)
