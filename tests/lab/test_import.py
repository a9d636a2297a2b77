"""An old site moves in: the shop's own database as a dump, into the running shop."""

import gzip
import json
from pathlib import Path

import pytest

from tests.support.lab.cluster import LabCluster

pytestmark = pytest.mark.lab

END = "--\n-- PostgreSQL database dump complete\n"


def ask(cluster: LabCluster, question: str) -> str:
    """What the leader answers."""
    argv = ("runuser", "-u", "postgres", "--", "psql", "-XAt", "-d", "app", "-c", question)
    return cluster.inside(cluster.leader("postgres"), *argv).strip()


def notes_at_a_hoster(cluster: LabCluster, dump: Path) -> str:
    """Load an export with psql alone, as the mere owner of an empty database; return how many notes arrive."""
    psql = ("runuser", "-u", "postgres", "--", "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-d", "hoster")
    text = f"SET ROLE customer;\n{gzip.decompress(dump.read_bytes()).decode()}SELECT count(*) FROM public.old_notes;"
    ask(cluster, "CREATE ROLE customer")
    ask(cluster, "CREATE DATABASE hoster OWNER customer TEMPLATE template0")
    try:
        return cluster.inside(cluster.leader("postgres"), *psql, stdin=text).split()[-1]
    finally:
        ask(cluster, "DROP DATABASE hoster WITH (FORCE)")
        ask(cluster, "DROP ROLE customer")


@pytest.mark.long
def test_a_dump_moves_in_whole_or_not_at_all(cluster: LabCluster, tmp_path: Path) -> None:
    """What fails at its last line leaves the shop as it was. Whoever owned the tables, the application does now."""
    ask(cluster, "CREATE TABLE old_notes AS SELECT n AS id, 'a;' || n AS text FROM generate_series(1, 5000) n")
    text = cluster.inside(cluster.leader("postgres"), "runuser", "-u", "postgres", "--", "pg_dump", "-C", "app")
    dump = cluster.folder / "old.sql"
    dump.write_text(text)
    assert "--replace" in cluster.holdfast("app", "import", str(dump), "-y", expect=2).stderr
    ask(cluster, "INSERT INTO old_notes VALUES (0, 'written after the dump')")
    dump.write_text(text.replace(END, f"SELECT 1 / 0;\n{END}"))
    assert "division by zero" in cluster.holdfast("app", "import", str(dump), "-y", "--replace", expect=1).stderr
    assert "division by zero" in cluster.holdfast("app", "import", str(dump), "--plan", expect=1).stderr
    assert ask(cluster, "SELECT count(*) FROM old_notes") == "5001"
    dump.write_text(text)
    cluster.holdfast("app", "import", str(dump), "-y", "--replace")
    assert ask(cluster, "SELECT count(*) FROM old_notes") == "5000"
    assert ask(cluster, "SELECT tableowner FROM pg_tables WHERE tablename = 'old_notes'") == "app"
    timed = json.loads(max(cluster.folder.glob(".holdfast/runs/*/import.json")).read_text())["dump"]
    assert (timed["size_bytes"], timed["took_s"] > 0) == (dump.stat().st_size, True)
    cluster.holdfast("app", "export", str(tmp_path))
    assert notes_at_a_hoster(cluster, tmp_path / "database.sql.gz") == "5000"
    ask(cluster, "TRUNCATE old_notes")
    cluster.holdfast("app", "import", str(tmp_path / "database.sql.gz"), "-y", "--replace")
    assert ask(cluster, "SELECT count(*) FROM old_notes") == "5000"
    ask(cluster, "DROP TABLE old_notes")
    cluster.healthy()
