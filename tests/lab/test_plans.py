"""What `init` writes for a business comes up on machines, and survives what its document says it survives."""

import subprocess
from pathlib import Path

import pytest

from lab.cluster import CLI, ROOT, LabCluster, lab_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

APPLY_S = 1500.0


def first_page(cluster: LabCluster) -> str:
    """Return the status of the first page; like a visitor, ask again for as long as a failover may take."""
    patient = ("--max-time", "10", "--retry", "40", "--retry-delay", "1", "--retry-all-errors", "--fail")
    shown = ("--silent", "--output", "/dev/null", "--write-out", "%{http_code}")
    argv = ("curl", *patient, *shown, "--cacert", str(cluster.authority), f"https://{cluster.vip}/")
    return subprocess.run(argv, capture_output=True, text=True, check=False).stdout


@pytest.mark.parametrize("answers", sorted((ROOT / "examples/plans").glob("*.yaml")), ids=lambda each: each.stem)
def test_a_plan_comes_up_and_survives_the_leaders_host(answers: Path, tmp_path: Path) -> None:
    folder = tmp_path / answers.stem
    folder.mkdir()
    subprocess.run((*CLI, "init", "--answers", str(answers)), cwd=folder, capture_output=True, check=True)
    # Away from the lab of a demo.
    spec = (folder / "cluster.yaml").read_text().replace("10.77.0.", "10.88.0.")
    with lab_cluster(folder, spec) as cluster:
        cluster.holdfast("apply", "-y", timeout_s=APPLY_S)
        database = cluster.design.spec.layers["database"].engine
        leader = cluster.leader(database, seen=cluster.healthy())
        cluster.holdfast("plan", "--exit-code")
        assert first_page(cluster) == "200"
        cluster.power("off", leader)
        assert cluster.leader(database, within_s=60.0) != leader
        assert first_page(cluster) == "200"
        cluster.power("on", leader)
        cluster.healthy(within_s=300.0)
