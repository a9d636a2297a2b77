"""A staging copy of an application that is no PHP site, and has PostgreSQL."""

import pytest

from tests.support.lab.cluster import LabCluster
from tests.support.lab.engines import only
from tests.support.lab.staging import password, remove, visit

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    only("postgres", reason="test_staging.py makes its copies of a site that has MariaDB"),
]

APP = ("--app", "notes")
LAYER = """\
  notes: {kind: app, domains: [notes.example.org], source: notes, database: database, cache: none, health: /,
          command: "sh -c 'exec python3 -m http.server --bind $HOST $PORT'"}
"""
PSQL = ("--", "sh", "-c", 'psql "$DATABASE_URL" -XqAt -v ON_ERROR_STOP=1 -c "$0"')


def test_the_copy_has_the_newest_rows_and_keeps_its_changes_to_itself(programs: LabCluster) -> None:
    before = programs.file.read_text()
    (programs.folder / "notes").mkdir(exist_ok=True)
    (programs.folder / "notes/index.html").write_text('<a href="https://notes.example.org/">')
    programs.edit("\nlayers:\n", f"\nlayers:\n{LAYER}")
    try:
        programs.holdfast("apply", "-y", timeout_s=900)
        programs.holdfast("backup", "run", "-y", timeout_s=900)
        programs.holdfast(
            "app", "run", *APP, *PSQL, "DROP TABLE IF EXISTS notes; CREATE TABLE notes AS SELECT 1 AS n"
        )
        programs.holdfast("staging", "create", *APP, "-y", timeout_s=900)
        page = visit(programs, "staging.notes.example.org", "/", password(programs, "notes"))
        assert page == (200, '<a href="https://staging.notes.example.org/">')
        update = "UPDATE notes SET n = n + 1 RETURNING n"
        assert programs.holdfast("staging", "run", *APP, *PSQL, update).stdout.split() == ["2"]
        assert programs.holdfast("app", "run", *APP, *PSQL, "SELECT n FROM notes").stdout.split() == ["1"]
        remove(programs, *APP)
    finally:
        programs.file.write_text(before)
        programs.holdfast("apply", "-y", timeout_s=900)
