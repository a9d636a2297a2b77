"""A package.json brings Node, and its ``engines`` are checked."""

import json
from pathlib import Path

import pytest

from holdfast.components.app.recipes import node_version_conflict
from holdfast.design.design import make_design
from holdfast.design.load import load
from holdfast.model.member import Member
from holdfast.model.parts import key_of
from holdfast.model.recipe import Recipe
from tests.support.cli import Desk, released
from tests.support.cluster_files import cluster_file

TOO_NEW = (">=22.9", "22", "^22 || ^24", "v24.x", ">20", "<25 >= 22", "~20.20.0", "22 - 24")
OLD_ENOUGH = ("", "*", "20.x", ">=18 <23", "^20.19.0 || >=22.12.0", "18 - 22", "<= 22", "18.x", ">20.1")


@pytest.mark.parametrize("wanted", [*TOO_NEW, *OLD_ENOUGH])
def test_only_the_need_for_a_newer_node_is_a_conflict(wanted: str) -> None:
    package = {"engines": {"node": wanted}}
    assert bool(node_version_conflict(json.dumps(package))) == (wanted in TOO_NEW)
    assert not node_version_conflict(json.dumps(package | {"dependencies": {"node": "22"}}))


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
def test_a_newer_node_is_reported_and_not_built(desk: Desk) -> None:
    released(desk, "")
    Path("examples/shop/package.json").write_text('{"engines": {"node": ">=22.9"}}')
    assert "asks for Node" in desk.holdfast("check")[1]
    code, _, error = desk.holdfast("release", "-y")
    assert code
    assert "layers.app.source: package.json asks for Node" in error
    assert "building" not in error
