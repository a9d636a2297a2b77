"""The cluster files of soak tests cover every pair of features, and the record says which steps have run."""

import re
from itertools import chain
from pathlib import Path

import pytest

import holdfast.cli
from holdfast.common.errors import Exit
from holdfast.common.grouping import group_by_key
from holdfast.config.errors import SpecError
from holdfast.core.design.design import make_design
from holdfast.core.opening import open_design
from holdfast.core.registry import registry
from holdfast.features.init.planning.first_file import spec_of
from holdfast.testing.lab import topology
from holdfast.testing.lab.extension import refuse_outside_services
from holdfast.testing.lab.plan import LabError
from holdfast.testing.lab.steps import lab_of
from scripts.soak.cluster_file import TILL_SOURCE, till_databases, with_host, with_tills, without_added_hosts
from scripts.soak.features import Runtime, feature_pairs, features_of, runtime_of
from scripts.soak.operator import Operator
from scripts.soak.plan import Kind, plan_steps, unsupported_reason
from scripts.soak.record import SoakRun, read_record, record_run
from scripts.soak.till_source import write_code
from tests.support.lab.soak_files import (
    CONTAINER,
    FILES,
    IMPOSSIBLE,
    NOWHERE,
    PLAIN,
    PROGRAM,
    ROUTED,
    SoakFile,
    file_of,
)
from tests.support.project import ROOT


def exit_code(verb: str, file: Path) -> int:
    with pytest.raises(SystemExit) as ended:
        holdfast.cli.app([verb, "--file", str(file)])
    return int(ended.value.code or 0)


def test_the_files_cover_every_pair() -> None:
    found = group_by_key(item for each in FILES for item in features_of(each.spec).items())
    every = {factor: sorted(set(chain.from_iterable(each))) for factor, each in found.items()}
    for kind in ("database", "cache"):
        assert set(every[kind]) == {name for name, each in registry().items() if each.kind == kind}
    assert set(every["application"]) == set(Runtime)
    assert [len(every[factor]) for factor in ("network", "backups", "size", "monitoring")] == [3, 3, 3, 2]
    covered = {pair for each in FILES for pair in feature_pairs(features_of(each.spec))}
    assert set(feature_pairs(every)) - covered == set(IMPOSSIBLE)


def test_the_pairs_that_are_left_out_are_still_impossible(tmp_path: Path) -> None:
    with pytest.raises(SpecError, match="cannot be replicated"):
        spec_of(SoakFile(PLAIN, 3, PROGRAM, "galera memcached sites").text())
    with pytest.raises(SpecError, match="cannot use the shared folder"):
        spec_of(SoakFile(PLAIN, 3, CONTAINER, "galera files").text())
    text = SoakFile(ROUTED, 1, PROGRAM, "galera sites").text().replace("standby:", "vip: 203.0.113.100, standby:")
    with pytest.raises(LabError, match="only one site"):
        topology.check_topology(lab_of(tmp_path / "cluster.yaml", make_design(spec_of(text)), topology=ROUTED).plan)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, len(FILES) + 1))
def test_a_file_fits_a_lab_with_tills_and_one_more_host(seed: int, tmp_path: Path) -> None:
    file, path = file_of(seed), tmp_path / "cluster.yaml"
    path.write_text(file.text(NOWHERE.get(file.storage, "")))
    for name in ("app", TILL_SOURCE):
        write_code(tmp_path / name, file.runtime)
    for name in ("a", "provider.token"):
        (tmp_path / name).write_text("secret")
    operator = Operator(path, tmp_path / "log", lambda: lab_of(path, open_design(path), topology=file.network))
    operator.edit(lambda document: with_tills(document, operator.spec))
    before = operator.spec
    assert {runtime_of(before.layers[each]) for each in till_databases(before)} == {file.runtime}
    assert exit_code("check", path) == Exit.OK
    refuse_outside_services(path, before)
    if not unsupported_reason(Kind.ADD_HOST, before):
        operator.edit(lambda document: with_host(document, before, 2))
        assert exit_code("check", path) == Exit.OK
        assert "soak-2" in operator.spec.by_site[0].hosts_of("database")
    if (lab := operator.lab().plan).simulates_provider:
        topology.check_topology(lab)
    operator.edit(without_added_hosts)
    assert operator.spec == before


def test_the_till_in_php_knows_the_verbs_of_its_twin() -> None:
    python, php = ((ROOT / "scripts/soak/till" / name).read_text() for name in ("till.py", "till.php"))
    assert set(re.findall(r"'(\w+)' =>", php)) == {"rename", *re.findall(r'verb == "(\w+)"', python)}


def test_a_run_is_recorded_with_the_steps_that_passed(tmp_path: Path) -> None:
    path, steps = tmp_path / "record.toml", plan_steps(11, list(Kind), 120)
    output = "\n".join(map(str, ("seed 11", *steps, *(f"{each}: 9 orders are there" for each in steps[:-1]))))
    record_run(11, f"{output}\nerror: step {steps[-1]}: lost", path)
    assert read_record(path).runs == (SoakRun(11, tuple(each.kind for each in steps[:-1])),)
