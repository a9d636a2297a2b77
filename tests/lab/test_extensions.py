"""PostgreSQL's extensions on real machines: data of pgvector are found wherever the database goes."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.lab.cluster import LabCluster
from tests.support.lab.programs import ON_POSTGRES

pytestmark = [pytest.mark.lab, pytest.mark.long]

# A database that the fixture's applications do not use.
DATABASE = "app"
TABLE = """
DROP TABLE IF EXISTS embeddings;
CREATE TABLE embeddings (id int PRIMARY KEY, place vector(3));
CREATE INDEX ON embeddings USING hnsw (place vector_l2_ops);
INSERT INTO embeddings SELECT n, ARRAY[n, n, 0] FROM generate_series(1, 100) AS n;
"""
NEAREST = "SET enable_seqscan = off; SELECT id FROM embeddings ORDER BY place <-> '[42.1,42,0]' LIMIT 1;"
COMMAND_S = 600.0


def sql(cluster: LabCluster, host: str, text: str, role: str = DATABASE, database: str = DATABASE) -> str:
    psql = ("psql", "-XqAt", "-vON_ERROR_STOP=1", "-U", role, "-d", database)
    return cluster.inside(host, "runuser", "-u", "postgres", "--", *psql, stdin=text).strip()


@pytest.fixture
def vectors(programs: LabCluster) -> Iterator[LabCluster]:
    """The cluster with a table of vectors, made by the owner of the database, who cannot create the extension."""
    programs.ready()
    sql(programs, programs.leader("postgres"), TABLE)
    yield programs
    programs.ready()


def test_vectors_survive_a_replaced_host_and_a_switchover_to_it(vectors: LabCluster) -> None:
    leader = vectors.leader("postgres")
    new = next(host for host in reversed(vectors.hosts) if host != leader)
    vectors.replace(new)
    vectors.ready()
    vectors.holdfast("switchover", "--layer", "database", "--to", new, "-y")
    assert vectors.leader("postgres") == new
    assert sql(vectors, new, NEAREST) == "42"


def test_a_backup_with_vectors_passes_its_restore_test(vectors: LabCluster) -> None:
    """It dumps every table, which takes the extension's library."""
    vectors.holdfast("backup", "run", "-y", timeout_s=COMMAND_S)
    assert "tables read" in vectors.holdfast("backup", "prove", "-y", timeout_s=COMMAND_S).stderr


def test_a_library_is_preloaded_and_nothing_is_dropped(vectors: LabCluster) -> None:
    """One apply adds an extension that needs restarts, removes one that is in use, and meets one made by hand."""
    sql(vectors, vectors.leader("postgres"), "CREATE EXTENSION IF NOT EXISTS pg_buffercache;", "postgres")
    vectors.edit("extensions: [vector]", "extensions: [pg_stat_statements]")
    try:
        vectors.holdfast("apply", "-y", timeout_s=COMMAND_S)
        leader = vectors.leader("postgres")
        assert sql(vectors, leader, NEAREST) == "42"
        assert int(sql(vectors, leader, "SELECT count(*) FROM pg_stat_statements;")) > 0
        assert sql(vectors, leader, "SELECT count(*) FROM pg_extension WHERE extname = 'pg_buffercache';") == "1"
        assert vectors.data("plan", expect=None)["changes"] == []
    finally:
        vectors.file.write_text(vectors.spec)
        vectors.holdfast("apply", "-y", timeout_s=COMMAND_S)


def test_an_export_with_vectors_is_imported_again(programs: LabCluster, tmp_path: Path) -> None:
    app = ("--app", ON_POSTGRES)
    psql = ("app", "run", *app, "--", "sh", "-c", 'psql "$DATABASE_URL" -XqAt -v ON_ERROR_STOP=1 -c "$0"')
    programs.holdfast(*psql, TABLE)
    programs.holdfast("app", "export", str(tmp_path / "out"), *app)
    programs.holdfast(*psql, "DELETE FROM embeddings")
    programs.holdfast(
        "app", "import", str(tmp_path / "out/database.sql.gz"), *app, "--replace", "-y", timeout_s=COMMAND_S
    )
    assert programs.holdfast(*psql, NEAREST).stdout.split() == ["42"]


def test_settings_of_an_owner_do_not_reach_the_superuser(programs: LabCluster) -> None:
    """In GBK the second name ends its own quotes, in the GRANT that the step makes for it."""
    programs.ready()
    leader = programs.leader("postgres")
    decoy, trap = '"锟斤拷"', '"万乗u0022 TO app;ALTER ROLE app SUPERUSER;--"'
    settings = ("client_encoding = GBK", "local_preload_libraries = nope", "transaction_timeout = 1")
    # An owner can do this by itself with an extension of its own, such as pg_trgm.
    plant = f"""SET client_encoding = UTF8; CREATE SCHEMA {decoy}; CREATE SCHEMA {trap};
        ALTER EXTENSION vector ADD SCHEMA {trap};"""
    undo = f"""ALTER DATABASE app RESET ALL; ALTER DATABASE app IS_TEMPLATE false;
        SELECT rolsuper FROM pg_roles WHERE rolname = 'app'; ALTER ROLE app NOSUPERUSER;
        \\connect app
        SET client_encoding = UTF8; SELECT has_schema_privilege('app', '{trap}'::regnamespace::oid, 'USAGE');
        ALTER EXTENSION vector DROP SCHEMA {trap}; DROP SCHEMA {decoy}, {trap};"""
    sql(programs, leader, plant, "postgres")
    try:
        hostile = ("IS_TEMPLATE true", *(f"SET {each}" for each in settings))
        sql(programs, leader, "".join(f"ALTER DATABASE app {each};" for each in hostile))
        programs.holdfast("apply", "-y", timeout_s=COMMAND_S)
    finally:
        is_superuser, is_granted = sql(programs, leader, undo, "postgres", "postgres").split()
    assert (is_superuser, is_granted) == ("f", "t")
