"""What `init` writes for a business comes up on machines, and survives what its document says it survives."""

import subprocess
from pathlib import Path

import pytest

from holdfast.config.spec import ApplicationOptions
from tests.support.lab.cluster import CLI, LabCluster, lab_cluster, leaders
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

APPLY_S = 1500.0


def assert_every_application_answers(cluster: LabCluster) -> None:
    """Like a visitor, ask again for as long as a failover may take."""
    patient = ("--max-time", "10", "--retry", "40", "--retry-delay", "1", "--retry-all-errors", "--fail")
    way = ("--cacert", str(cluster.authority), "--connect-to", f"::{cluster.vip}:", "--noproxy", "*")
    spec = cluster.design.spec
    for layer in spec.of_kind("app"):
        name = next(iter(ApplicationOptions.of(layer).domains), cluster.vip)
        argv = ("curl", "--silent", "--show-error", *patient, *way, f"https://{name}/")
        page = subprocess.run(argv, capture_output=True, text=True, check=False)
        expected = "wp-content" if spec.sources[layer.name].path == "wordpress" else "Hello from "
        assert expected in page.stdout, f"{layer.name}: {page.stderr}"


@pytest.mark.parametrize("answers", sorted((ROOT / "examples/plans").glob("*.yaml")), ids=lambda each: each.stem)
def test_a_plan_comes_up_and_survives_the_leaders_host(answers: Path, tmp_path: Path) -> None:
    init = (*CLI, "init", "--answers", str(answers))
    said = subprocess.run(init, cwd=tmp_path, capture_output=True, text=True, check=True).stderr
    assert said.endswith("Next: holdfast check; sudo holdfast lab up; sudo holdfast apply\n")
    subprocess.run((*CLI, "check"), cwd=tmp_path, capture_output=True, check=True)
    # Away from the lab of a demo.
    spec = (tmp_path / "cluster.yaml").read_text().replace("10.77.0.", "10.88.0.").replace("10.78.0.", "10.89.0.")
    with lab_cluster(tmp_path, spec.replace("\nname: ", "\nname: plan-")) as cluster:
        cluster.holdfast("apply", "-y", timeout_s=APPLY_S)
        status = cluster.healthy()
        cluster.holdfast("plan", "--exit-code")
        assert_every_application_answers(cluster)
        main = [host.name for host in cluster.design.spec.by_site[0].hosts]
        if len(main) > 1:
            (leader,) = set(leaders(status, cluster.design.member_name_for("database"))) & set(main)
            cluster.power("off", leader)
            assert_every_application_answers(cluster)
            cluster.power("on", leader)
            cluster.healthy(within_s=300.0)
