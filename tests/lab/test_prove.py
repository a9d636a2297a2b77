"""`holdfast drill prove` on three machines that have every layer."""

import json
from collections.abc import Iterator

import pytest

from tests.support.lab.checkout import MARIADB
from tests.support.lab.cluster import LabCluster, own_cluster, spec_of
from tests.support.lab.drills import played
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

COMMAND_S = 3600.0
LAYERS = f"""\
{MARIADB.layer()}\
  mariadb: {{kind: database, engine: galera}}
  uploads: {{kind: files}}
  backup: {{}}
  metrics: {{}}
  logs: {{}}
  app: {{domains: [shop.example.org], database: database, """
SPEC = spec_of("every", "10.86.9").replace("  app: {", LAYERS)


@pytest.fixture(scope="module")
def every(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "every", SPEC, "till") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=COMMAND_S)
        yield cluster


@pytest.mark.parametrize("drill", ["uploads-flood", "nginx-flood", "pgbackrest-no-room", "restic-flood"])
def test_what_would_fill_all_disks_gives_up(every: LabCluster, measured: Measured, drill: str) -> None:
    """Both databases are on those disks."""
    record = played(every, measured, drill)
    measured("seen", record["faults"][0]["evidence"])
    measured("longest gap (s)", {each["name"]: each["longest_gap_s"] for each in record["paths"]})


def test_every_promise_is_kept(every: LabCluster, measured: Measured) -> None:
    done = every.holdfast("drill", "prove", "-y", "--seed", "7", "-o", "json", expect=None, timeout_s=COMMAND_S)
    assert '"drills"' in done.stdout, done.stdout + done.stderr
    proof = json.loads(done.stdout)
    measured(f"{len(proof['drills'])} drills took (s)", proof["length_s"])
    assert {each["name"]: each["reason"] for each in proof["drills"] if each["verdict"] != "kept"} == {}
    assert done.returncode == 0
