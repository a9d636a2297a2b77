"""The plan of a soak test, and its edits of a cluster file."""

import shutil
import subprocess
import sys
from dataclasses import replace
from ipaddress import IPv4Network
from itertools import pairwise
from pathlib import Path

import pytest

from holdfast.common.errors import Exit, UsageError
from holdfast.core.opening import open_design
from holdfast.features.init.planning.first_file import spec_of
from holdfast.testing.lab.cluster_copy import rewrite_for_lab
from holdfast.testing.lab.command import lab_copy
from holdfast.testing.lab.steps import lab_of
from scripts.soak import cluster_file
from scripts.soak.growth import Usage, find_leaks
from scripts.soak.operator import Operator
from scripts.soak.plan import Kind, plan_steps
from scripts.soak.steps import STEP_ACTIONS
from tests.support.project import ROOT

TWO_SITES = """name: shop
sites: {north: {}, south: {standby: true, network: 10.2.0.0/16}}
hosts: {a: 10.1.1.11, z: {address: 10.2.0.11, site: south}}
layers: {database: {}}
"""
TURNS = (Kind.ADD_HOST, Kind.REMOVE_HOST)


def test_a_seed_repeats_its_steps_however_many_are_asked_for() -> None:
    assert plan_steps(7, list(Kind), 5) == plan_steps(7, list(Kind), 20)[:5] != plan_steps(8, list(Kind), 5)


def test_forty_seeds_put_every_step_after_every_other_one() -> None:
    pairs: set[tuple[str, str]] = set()
    for seed in range(40):
        pairs.update(pairwise(each.kind for each in plan_steps(seed, list(Kind), 20, pairs)))
    assert {(one, other) for one in STEP_ACTIONS for other in STEP_ACTIONS} ^ pairs == {
        (each, each) for each in TURNS
    }


def test_only_a_host_that_was_added_is_removed() -> None:
    assert [each.kind for each in plan_steps(1, TURNS, 4)] == [*TURNS, *TURNS]
    with pytest.raises(UsageError, match="choose both"):
        plan_steps(1, [Kind.REMOVE_HOST], 1)


@pytest.mark.slow
def test_a_file_that_may_be_production_is_refused() -> None:
    result = subprocess.run([sys.executable, "-m", "scripts.soak"], cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == Exit.USAGE
    assert "no lab copy" in result.stderr


@pytest.mark.parametrize("example", [".", "examples/wordpress", "examples/packages", "examples/standard"])
def test_the_edits_of_an_example_can_be_designed(example: str, tmp_path: Path) -> None:
    lab_copy(tmp_path, IPv4Network("10.99.0.0/24"), ROOT / example / "cluster.yaml")
    file = tmp_path / "cluster.yaml"
    operator = Operator(file, tmp_path / "log", lambda: lab_of(file, open_design(file)))
    shutil.copytree(ROOT / "scripts/soak/till", tmp_path / cluster_file.TILL_SOURCE)
    spec = operator.spec
    operator.edit(lambda document: cluster_file.with_host(cluster_file.with_tills(document, spec), spec, 3))
    assert len(operator.lab().plan.machines) == len(spec.hosts) + 1
    operator.edit(cluster_file.without_added_hosts)
    assert operator.spec.hosts == spec.hosts


def test_a_copy_of_two_sites_has_two_networks_of_its_own() -> None:
    copy = spec_of(rewrite_for_lab(TWO_SITES, Path("/cluster.yaml"), IPv4Network("10.99.0.0/24")).text)
    assert [each.address for each in copy.hosts] == ["10.99.0.11", "10.99.1.11"]
    assert [str(each.network) for each in copy.sites] == ["10.99.0.0/24", "10.99.1.0/24"]
    with pytest.raises(UsageError, match=r"the real servers in 10\.1\.1\.0"):
        rewrite_for_lab(TWO_SITES, Path("/cluster.yaml"), IPv4Network("10.1.0.0/24"))


def test_growth_is_a_leak_only_beyond_what_the_steps_explain() -> None:
    before = Usage(500, 400, frozenset({"lab.service"}), frozenset())
    assert not list(find_leaks(before, replace(before, disk_mib=1500, memory_mib=600), steps=10))
    grown = Usage(1501, 601, before.units | {"staging.service"}, frozenset({"d", "soak_4"}))
    assert list(find_leaks(before, grown, steps=10)) == [
        "disk usage has grown from 500 to 1501 MiB",
        "memory usage has grown from 400 to 601 MiB",
        "the unit staging.service is left over",
        "the replication slot d is left over",
    ]
