"""A package.json brings Node, and its ``engines`` are checked."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from holdfast.common.debian import STABLE
from holdfast.config.load import load
from holdfast.config.sources.recipe import Recipe
from holdfast.core.cluster import Cluster
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import key_of
from holdfast.core.design.design import make_design
from holdfast.core.errors import RunError
from holdfast.engines.app.recipes import node_version_conflict
from tests.support.cli import Desk, released
from tests.support.cluster_files import cluster_file

TOO_NEW = (">=22.9", "22", "^22 || ^24", "v24.x", ">20", "<25 >= 22", "~20.20.0", "22 - 24")
OLD_ENOUGH = ("", "*", "20.x", ">=18 <23", "^20.19.0 || >=22.12.0", "18 - 22", "<= 22", "18.x", ">20.1")


@pytest.mark.parametrize("wanted", [*TOO_NEW, *OLD_ENOUGH])
def test_only_the_need_for_a_newer_node_is_a_conflict(wanted: str) -> None:
    package = {"engines": {"node": wanted}}
    assert bool(node_version_conflict(json.dumps(package), STABLE)) == (wanted in TOO_NEW)
    assert not node_version_conflict(json.dumps(package | {"dependencies": {"node": "22"}}), STABLE)


@pytest.mark.parametrize("is_live", [False, True])
def test_a_package_json_brings_node(tmp_path: Path, is_live: bool) -> None:
    files = {"cluster.yaml": cluster_file("app: {source: web, command: node-red}", "a"), "web/package.json": "{}"}
    files |= {".holdfast/release": json.dumps({"digest": "1" * 64})} if is_live else {}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    assert "package:nodejs" in map(key_of, make_design(load(tmp_path / "cluster.yaml")).parts[Member("app", "a")])


def test_releases_keep_their_names() -> None:
    assert Recipe("", finish=("make",), runtime_packages=("nodejs",)).release("").startswith("083962b54647")


@pytest.mark.slow
@pytest.mark.parametrize("is_live", [False, True])
def test_the_need_for_a_newer_node_stops_only_a_first_build(desk: Desk, is_live: bool) -> None:
    released(desk, "")
    if not is_live:
        Path(".holdfast/release").unlink()
    Path("examples/shop/package.json").write_text('{"engines": {"node": ">=22.9"}}')
    desk.monkeypatch.setattr(Cluster, "build", Mock(side_effect=RunError("the build began")))
    assert "asks for Node" in desk.holdfast("check")[1]
    error = desk.holdfast("release", "-y")[2]
    assert "layers.app.source: package.json asks for Node" in error
    assert ("the build began" in error) == is_live


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "text"), [("pyproject.toml", "[[project]]"), ("requirements.txt", "-r " + "x" * 300)], ids=["toml", "os"]
)
def test_a_broken_source_does_not_hide_the_live_release(desk: Desk, name: str, text: str) -> None:
    released(desk, "")
    sources = load(Path("cluster.yaml")).sources
    Path("examples/shop", name).write_text(text)
    assert load(Path("cluster.yaml")).sources == sources
