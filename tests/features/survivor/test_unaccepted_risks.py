"""A file that lacks a line which a newer Holdfast asks for does not stop a rescue halfway."""

from unittest.mock import AsyncMock

from holdfast.common.errors import Exit
from holdfast.core.design.layout import layout_of
from holdfast.core.host_changes.transition import write_layout
from holdfast.core.opening import open_cluster
from tests.support.cli import Desk

TEXT = """\
name: shop
hosts: {a: 10.0.0.11, b: 10.0.0.12, c: 10.0.0.13}
layers:
  edge: {vip: 10.0.0.100}
  database: {}
  app: {image: "registry.example.org/shop:1", port: 80, database_pooling: true}
"""


def test_the_survivor_is_started_although_a_plan_is_refused(tmp_path, monkeypatch, capsys):
    def write_own_layout(cluster, _former_layout=None):
        write_layout(tmp_path / ".holdfast", layout_of(cluster.design))

    (tmp_path / "cluster.yaml").write_text(TEXT)
    write_own_layout(open_cluster(tmp_path / "cluster.yaml"))
    desk, perform = Desk(tmp_path, monkeypatch, capsys, down={"b", "c"}), []
    for name, stand_in in (
        ("assess_losses", AsyncMock(return_value=[])),
        ("has_early_version", AsyncMock(return_value=False)),
        ("detach", AsyncMock(side_effect=write_own_layout)),
        ("perform", lambda _cluster, operation, **_: perform.append(operation)),
    ):
        monkeypatch.setattr(f"holdfast.features.survivor.steps.{name}", stand_in)
    code, _, stderr = desk.holdfast("restore", "--survivor", "a", "-y")
    assert code == Exit.OK, stderr
    assert "a is a cluster of one server" in stderr
    assert perform
    assert "pooled_driver_checked" in desk.holdfast("plan")[2]
