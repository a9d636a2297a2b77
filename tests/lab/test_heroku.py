"""The steps of docs/how-to/heroku.md bring a project, its variables and its data to a cluster.

Heroku itself is imitated: the dump comes from the cluster's own PostgreSQL.
"""

import shutil
import subprocess
from collections.abc import Iterator

import pytest

from tests.support.lab.cluster import CLI, LabCluster, own_cluster
from tests.support.lab.edges import seconds_until
from tests.support.project import DATA

pytestmark = [pytest.mark.lab, pytest.mark.long]

ADDRESS = "10.80.109.11"
VARIABLES = "TITLE=Diary\nDATABASE_URL=postgres://old:old@old.invalid/old\nREDIS_URL=rediss://:old@old.invalid\n"


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    project = shutil.copytree(DATA / "heroku", tmp_path_factory.mktemp("project") / "diary")
    subprocess.run((*CLI, "init", ADDRESS, "--env", "TITLE"), cwd=project, stdin=subprocess.DEVNULL, check=True)
    spec = (project / "cluster.yaml").read_text().replace("source: .\n", "source: heroku\n")
    with own_cluster(tmp_path_factory, "diary", spec, "heroku") as made:
        yield made


def fetch(query: str = "") -> str:
    options = ("--silent", "--show-error", "--insecure", "--fail", "--retry", "5", "--max-time", "10")
    argv = ("curl", *options, f"https://{ADDRESS}/?{query}")
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


def save(entry: str) -> None:
    fetch(entry)
    seconds_until(lambda: fetch().endswith(entry), within_s=30)


def test_procfile_variables_and_dump_arrive(machine: LabCluster) -> None:
    variables, dump = machine.folder / "heroku.env", machine.folder / "heroku.sql"
    variables.write_text(VARIABLES)
    machine.holdfast("secret", "import", str(variables))
    machine.holdfast("apply", "-y", timeout_s=900)
    save("monday")
    dump.write_text(machine.inside("a", "runuser", "-u", "postgres", "--", "pg_dump", "-C", "app"))
    save("tuesday")
    machine.holdfast("app", "import", str(dump), "-y", "--replace")
    machine.healthy()
    assert fetch() == "Diary monday"
