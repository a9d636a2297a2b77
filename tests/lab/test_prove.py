"""`holdfast prove` on three machines that have every layer."""

import json

import pytest

from lab.cluster import own_cluster, spec_of
from lab.measurements import Measured
from lab.tills import MARIADB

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


def test_every_promise_is_kept(tmp_path_factory: pytest.TempPathFactory, measured: Measured) -> None:
    with own_cluster(tmp_path_factory, "every", SPEC, "till") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=COMMAND_S)
        done = cluster.holdfast("prove", "-y", "--seed", "7", "-o", "json", expect=None, timeout_s=COMMAND_S)
    assert '"drills"' in done.stdout, done.stdout + done.stderr
    proof = json.loads(done.stdout)
    measured(f"{len(proof['drills'])} drills took (s)", proof["length_s"])
    assert {each["name"]: each["reason"] for each in proof["drills"] if each["verdict"] != "kept"} == {}
    assert done.returncode == 0
