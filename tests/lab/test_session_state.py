"""An application that keeps state in its database sessions is right with the file that `init` writes."""

import shutil
import subprocess
from collections.abc import Iterator

import pytest
from benchmarks.visits import ask

from tests.support.lab.cluster import CLI, LabCluster, own_cluster
from tests.support.lab.edges import seconds_until
from tests.support.project import DATA

pytestmark = [pytest.mark.lab, pytest.mark.long]

ADDRESS = "10.80.110.11"


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    project = shutil.copytree(DATA / "listener", tmp_path_factory.mktemp("project") / "tickets")
    init = (*CLI, "init", ADDRESS, "--domain", "tickets.example.org", "--before-release", "none")
    subprocess.run(init, cwd=project, stdin=subprocess.DEVNULL, check=True)
    spec = (project / "cluster.yaml").read_text().replace("source: .\n", "source: listener\n")
    with own_cluster(tmp_path_factory, "tickets", spec, "listener") as made:
        yield made


def test_locks_and_notifications_work_and_pooling_them_gets_a_warning(machine: LabCluster) -> None:
    def warnings() -> str:
        return " ".join(member["warning"] for member in machine.healthy()["members"])

    machine.holdfast("apply", "-y", timeout_s=900)
    assert "advisory locks" not in warnings()
    answers = {ask(ADDRESS, "tickets", "/") for _ in range(20)}
    assert answers == {(200, "lock shared: False, heard: {'printed'}")}

    machine.edit("source: listener\n", "source: listener\n    database_pooling: true\n")
    machine.holdfast("apply", "-y", timeout_s=600)
    seconds_until(lambda: "advisory locks" in (text := warnings()) and "LISTEN" in text, within_s=60)
