"""A server that is reverted to the time when it was the whole cluster does not take the floating address."""

import pytest

from holdfast.host.waiting import holds_within
from holdfast.testing.lab.steps import lab_of
from tests.support.lab.cluster import own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: outgrown
hosts:
  a: 10.146.0.11
layers:
  edge: {vip: 10.146.0.100}
  app: {source: well, command: python3 well.py}
"""


def test_it_stays_out_of_service(tmp_path_factory: pytest.TempPathFactory) -> None:
    with own_cluster(tmp_path_factory, "outgrown", SPEC, "well") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=600)
        cluster.lab.snapshot("a")
        cluster.lab.power_on("a")
        cluster.healthy()

        cluster.edit("layers:", "  b: 10.146.0.12\n  c: 10.146.0.13\nlayers:")
        cluster.make_machines()
        cluster.lab = lab_of(cluster.file, cluster.design)
        cluster.holdfast("apply", "-y", timeout_s=600)
        cluster.lab.revert("a")
        assert holds_within(lambda: cluster.status()["vip_holder"] in ("b", "c"), 60)
        cluster.lab.power_on("a")

        assert not holds_within(lambda: cluster.vip in cluster.inside("a", "ip", "address"), 20)
        assert "holdfast_lockout" in cluster.inside("a", "nft", "list", "tables")
        assert cluster.inside("a", "systemctl", "is-active", "app", check=False).strip() == "inactive"
        assert "snapshot" in cluster.holdfast("apply", "-y", expect=1).stderr
        cluster.replace("a")
        cluster.healthy()
