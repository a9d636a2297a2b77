"""A second database cluster on the same servers, and an application that has it for itself."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.lab.cluster import IGNORED, LabCluster
from tests.support.lab.engines import only

pytestmark = [pytest.mark.lab, pytest.mark.long]

NOTES = (
    "notes: {kind: app, domains: [notes.example.org], source: notes, command: python3 notes.py, "
    "packages: [python3-psycopg], database: notesdb}"
)


def noted(cluster: LabCluster) -> str:
    """Return what a visitor of the second application reads."""
    where = ("--cacert", str(cluster.authority), "--resolve", f"notes.example.org:443:{cluster.vip}")
    argv = ("curl", "--silent", "--show-error", "--max-time", "10", *where, "https://notes.example.org/")
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


@only("postgres", reason="test_mariadb_layers.py has several layers with Galera")
def test_a_second_database_comes_and_fails_without_touching_the_first(cluster: LabCluster) -> None:
    def first() -> list[str]:
        """The processes of the first database, and who leads it."""
        units = ("systemctl", "show", "--property=MainPID,ExecMainStartTimestamp", "patroni.service")
        return [cluster.inside(host, *units) for host in cluster.hosts] + [cluster.leader("postgres")]

    before = first()
    shutil.copytree(
        Path(__file__).parents[1] / "data/notes", cluster.folder / "notes", ignore=IGNORED, dirs_exist_ok=True
    )
    cluster.edit("app: {", "app: {domains: [shop.example.org], database: database, ")
    cluster.edit("  database: {", f"  {NOTES}\n  notesdb: {{kind: database}}\n  database: {{")
    cluster.holdfast("apply", "-y")
    assert noted(cluster) == "notes: app_notes app_notes\n"
    leader = cluster.leader("notesdb")
    cluster.inside(leader, "systemctl", "kill", "--signal=KILL", "--kill-whom=all", "patroni@notesdb.service")
    cluster.healthy()
    assert noted(cluster) == "notes: app_notes app_notes\n"
    target = next(host for host in cluster.hosts if host != cluster.leader("notesdb"))
    cluster.holdfast("switchover", "--layer", "notesdb", "--to", target, "-y")
    assert cluster.leader("notesdb") == target
    assert first() == before
    cluster.file.write_text(cluster.spec)
    cluster.holdfast("apply", "-y")
    assert cluster.inside("a", "systemctl", "is-active", "patroni@notesdb.service", check=False) == "inactive\n"
    assert first() == before
