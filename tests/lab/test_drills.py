"""Drills as an operator runs them: one that is kept, one that must be broken, and one that is broken off."""

import json
import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest

from holdfast.testing.lab.lab import lab_obstacle
from tests.support.lab.cluster import CLI, Done, LabCluster
from tests.support.lab.drills import SAFE, judged, played
from tests.support.lab.measurements import Measured
from tests.support.lab.traces import nft_tables

pytestmark = pytest.mark.lab
UNKNOWN = 5
INTERRUPTED = 130
# The first fault of `lossy-leader` lasts 20 s, and its dead man's switch waits a minute longer.
SWITCHED_WITHIN_S = 85.0


@pytest.mark.long
def test_a_drill_over_ssh_alone_counts_and_keeps_everything(
    cluster: LabCluster, tmp_path: Path, measured: Measured
) -> None:
    """Real servers, from a computer that cannot make a lab: all that it has is the folder, and SSH."""
    folder = tmp_path / "copied"
    shutil.copytree(cluster.folder, folder, symlinks=True)
    file = folder / "cluster.yaml"
    file.write_text(f"{file.read_text()}\ndrills: {{allowed: true}}\n")
    assert "add --yes" in elsewhere(cluster, file, "leader-crash", expect=1).stderr
    refused = elsewhere(cluster, file, "leader-power-off", "-y", expect=1).stderr
    assert "needs control of the hypervisor (power): only a lab has it" in refused
    record = judged(
        elsewhere(cluster, file, "leader-crash", "-y", "--seed", "7", "-o", "json", expect=None), measured
    )
    assert record["faults"][0]["evidence"]
    paths = {each["name"]: each for each in record["paths"]}
    assert paths["write order"]["lost"] == paths["sql write"]["lost"] == 0
    assert paths["sql write"]["acknowledged"] > 0
    measured("longest gap between acknowledged orders (s)", paths["write order"]["longest_gap_s"])
    measured("longest gap between SQL writes (s)", paths["sql write"]["longest_gap_s"])
    assert record["phases_s"].keys() >= {"detect", "promote"}
    schemas = ("runuser", "-u", "postgres", "--", "psql", "-Atc", "select nspname from pg_namespace", "app")
    assert "holdfast_drill" not in cluster.inside(cluster.leader("postgres"), *schemas)
    assert_written(cluster, max((folder / ".holdfast/runs").glob("*-drill-*")))


def assert_written(cluster: LabCluster, run: Path) -> None:
    """A drill's folder holds its reports and its journals, and no secret."""
    told = [path for path in run.rglob("*") if path.is_file()]
    assert {"report.md", "report.html", "junit.xml", "proof.json"} <= {path.name for path in told}
    assert {"record.json", "history.jsonl"} <= {path.name for path in told}
    for path in told:
        cluster.refuse_secrets(path.read_text(), path.name)
    assert "real servers" in json.loads((run / "proof.json").read_text())["machine"]


def test_a_leader_that_is_cut_off_with_its_clients_loses_nothing(cluster: LabCluster, measured: Measured) -> None:
    record = played(cluster, measured, "leader-isolated-with-clients")
    assert record["faults"][0]["evidence"]
    for path in record["paths"]:
        if path["name"] in SAFE:
            assert path["acknowledged"] > 0
            measured(f"{path['name']}: longest gap (s)", path["longest_gap_s"])


@pytest.mark.long
def test_the_shop_goes_on_serving_a_crowd(cluster: LabCluster, measured: Measured) -> None:
    promises = {each["sentence"]: each["measured"] for each in played(cluster, measured, "crowd")["promises"]}
    for name in ("the site goes on serving a crowd", "buyers place their orders"):
        measured(name, promises[name])


def wait_for_fault(drill: "subprocess.Popen[str]", before: set[str]) -> float:
    """Wait until a drill has made a table of its own on this computer; return when (s, monotonic).

    A drill waits for a healthy cluster and for clients that are served in time, and gives up by itself, saying why.
    """
    while set(nft_tables()) == before:
        assert drill.poll() is None, f"nothing was cut: {words_of(drill)}"
        time.sleep(0.1)
    return time.monotonic()


def words_of(drill: "subprocess.Popen[str]") -> str:
    """Return what a drill that has ended has said."""
    return drill.stderr.read() if drill.stderr else ""


@pytest.mark.long
def test_a_drill_that_is_broken_off_heals_first(cluster: LabCluster) -> None:
    before = set(nft_tables())
    with cluster.running("drill", "run", "leader-standby-cut", "-y") as drill:
        wait_for_fault(drill, before)
        time.sleep(1)
        drill.send_signal(signal.SIGINT)
        assert drill.wait(timeout=60) == INTERRUPTED, words_of(drill)
    assert set(nft_tables()) == before
    cluster.ready()


@pytest.mark.long
def test_a_drill_that_is_killed_is_healed_by_its_dead_mans_switch(cluster: LabCluster, measured: Measured) -> None:
    before = set(nft_tables())
    with cluster.running("drill", "run", "lossy-leader", "-y") as drill:
        injected_s = wait_for_fault(drill, before)
        time.sleep(1)
        drill.kill()
        drill.wait(timeout=10)
    assert set(nft_tables()) != before, "nothing was in force any more"
    while set(nft_tables()) != before:
        assert time.monotonic() - injected_s < SWITCHED_WITHIN_S, "the switch did not undo it"
        time.sleep(0.2)
    measured("a killed drill's fault was undone by its switch after (s)", time.monotonic() - injected_s)
    cluster.ready()
    played(cluster, measured, "app-kill")


@pytest.mark.long
def test_a_drill_stops_when_no_write_succeeds_for_too_long(cluster: LabCluster, measured: Measured) -> None:
    text = cluster.file.read_text()
    cluster.file.write_text(f"{text}\ndrills: {{stop_after: 3s}}\n")
    try:
        # Without a quorum the leader gives up: nobody writes until the faults are undone.
        record = played(cluster, measured, "dcs-quorum-lost-and-replica", expect=UNKNOWN)
    finally:
        cluster.file.write_text(text)
    assert "stopped: no write was acknowledged for 3 s" in [each["measured"] for each in record["promises"]]
    held_s = max(each["to_s"] - each["from_s"] for each in record["faults"])
    measured("stopped and healed after (s)", held_s)
    with measured.in_time():
        assert held_s < 35, "it was held for its 40 s although the drill was stopped"
    cluster.ready()


@pytest.mark.long
@pytest.mark.parametrize("name", ["bad-release", "leader-crash-during-apply"])
def test_a_drill_during_an_operation_leaves_the_cluster_as_it_was(
    cluster: LabCluster, measured: Measured, name: str
) -> None:
    folder = cluster.folder / ".holdfast"
    releases = (folder / "release").read_text(), sorted(path.name for path in (folder / "releases").iterdir())
    record = played(cluster, measured, name)
    (maintenance,) = [each["text"] for each in record["moments"] if each["kind"] == "maintenance"]
    assert " took " in maintenance, maintenance
    assert ("refused" in maintenance) == (name == "bad-release"), maintenance
    measured(name, maintenance)
    assert record["by_hand"] == ""
    assert cluster.data("plan")["changes"] == []
    assert cluster.drained() == ""
    after = (folder / "release").read_text(), sorted(path.name for path in (folder / "releases").iterdir())
    assert after == releases


def test_what_is_no_drill_is_refused(shared_cluster: LabCluster) -> None:
    assert "holdfast drill list" in shared_cluster.holdfast("drill", "run", "earthquake", expect=2).stderr


def test_real_servers_are_left_alone_unless_the_file_allows_it(shared_cluster: LabCluster, tmp_path: Path) -> None:
    assert lab_obstacle() is None
    spec = shared_cluster.spec.replace("name: proof", "name: elsewhere").replace("10.80.0", "10.81.0")
    other = LabCluster(tmp_path, spec)
    shutil.copytree(shared_cluster.folder / "examples", tmp_path / "examples")
    assert "does not allow drills" in other.holdfast("drill", "run", "leader-crash", "-y", expect=1).stderr


def elsewhere(cluster: LabCluster, file: Path, *words: str, expect: int | None = 0) -> Done:
    """Run a drill of a cluster file on a computer without the programs that a lab needs."""
    argv = [*CLI, "drill", "run", *words, "--file", str(file)]
    environment = {**os.environ, "PATH": str(file.parent / "no-programs")}
    done = subprocess.run(argv, capture_output=True, text=True, env=environment, timeout=240, check=False)
    cluster.refuse_secrets(done.stdout + done.stderr, " ".join(words))
    assert expect in (None, done.returncode), f"exit code {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done
