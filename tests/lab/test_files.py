"""Files of an application: deleted ones come back, also to an empty server."""

import pytest

from holdfast.engines.backup.restic.build import PROGRAM
from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

FOLDER = "/var/lib/app/uploads"


def check_with_broken_listings(cluster: LabCluster) -> str:
    """Return why `backup check` fails while only the database's backups can be listed."""
    try:
        for host in cluster.hosts:
            cluster.inside(host, "chmod", "a-x", PROGRAM)
        return cluster.holdfast("backup", "check", expect=3).stderr
    finally:
        for host in cluster.hosts:
            cluster.inside(host, "chmod", "a+x", PROGRAM)


def test_files_come_back_after_a_deletion_and_to_an_empty_server(cluster: LabCluster, measured: Measured) -> None:
    def found() -> dict[str, str]:
        return {host: cluster.inside(host, "sh", "-c", f"cd {FOLDER} && cat *") for host in cluster.hosts}

    def run(script: str) -> None:
        for host in cluster.hosts:
            cluster.inside(host, "runuser", "-u", "app", "--", "sh", "-c", f"cd {FOLDER} && {script}")

    cluster.edit("  app: {", "  backup: {}\n  app: {files: [uploads], local: [uploads], ")
    cluster.holdfast("apply", "-y", timeout_s=400)
    run("echo old of $(hostname) > first; echo as it was > second")
    before = found()
    cluster.holdfast("backup", "run", "-y")
    cluster.holdfast("backup", "check")
    assert "no repository lists a backup of: files of app on a" in check_with_broken_listings(cluster)
    run("rm first; echo new > second; echo later > third")
    after = found()
    cluster.holdfast("restore", "--layer", "app", "--latest", "--missing", "-y")
    assert found() == {host: f"old of {host}\nnew\nlater\n" for host in cluster.hosts}
    cluster.holdfast("restore", "--layer", "app", "--latest", "-y")
    assert found() == before
    again = cluster.holdfast("restore", "--layer", "app", "--latest", "-y").stderr
    assert "already" in again, "the way back is still to the state before"
    cluster.holdfast("restore", "--layer", "app", "--undo", "-y")
    assert found() == {host: f"old of {host}\nnew\nlater\n" for host in cluster.hosts}
    run("rm first")
    assert found() == after
    cluster.holdfast("backup", "run", "-y")
    # A leader that dies is fenced, which the preflight must not take for a firewall.
    cluster.holdfast("switchover", "--to", "c", "-y")
    cluster.ready()
    # It keeps backups itself: the files come from the other one that does.
    assert "the files of app were restored from the backup of" in cluster.replace("c")
    assert found() == after
    assert cluster.inside("c", "stat", "-c", "%U", f"{FOLDER}/second").strip() == "app"
