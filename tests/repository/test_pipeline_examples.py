"""The example pipelines give a branch nothing of production, on plans that have no approvals."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from tests.support.git import commit_all
from tests.support.opened_files import write_tree
from tests.support.project import ROOT

FOLDER = ROOT / "examples/pipeline"


def test_a_github_workflow_that_a_push_starts_has_no_secret_and_no_production_runner() -> None:
    for file in FOLDER.glob("github*.yml"):
        workflow = YAML(typ="safe").load(file)
        if set(workflow["on"]) != {"workflow_dispatch"}:
            assert not any(words in str(workflow) for words in ("secrets.", "holdfast-production", "'write'"))


def test_gitlab_uses_production_only_on_the_default_branch() -> None:
    jobs = YAML(typ="safe").load(FOLDER / "gitlab.yml")
    for name in ("plan", "apply"):
        assert [rule.get("if") for rule in jobs[name]["rules"]] == ["$CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH"]


def test_a_plan_stays_on_the_runner_where_no_push_can_replace_it(tmp_path: Path) -> None:
    """The clone has no remote. A stand-in for Holdfast writes a plan, and prints the one that it is to apply."""
    fake = """#!/bin/sh
    case "$1 $2" in
        "plan --diff") echo the-plan >"$4" ;;
        "plan --exit-code") exit 2 ;;
        apply*) cat "$2" ;;
        check*) echo '{"sources": []}' ;;
    esac"""
    (tmp_path / "holdfast").write_text(fake)
    (tmp_path / "holdfast").chmod(0o755)
    variables = {"HOLDFAST_RECOVERY_KEY": "key", "HOLDFAST_HOST_KEYS": "{}", "HOME": str(tmp_path)}

    def run(script: str) -> str:
        environment = variables | {"PATH": f"{tmp_path}:{FOLDER}:{os.environ['PATH']}"}
        return subprocess.check_output(
            ("sh", "-c", f"({script}) 2>&1 || true"), cwd=tmp_path, env=environment, text=True
        )

    commit = "git add cluster.yaml && git -c user.name=Ada -c user.email=ada@example.org commit -qm change"
    run(f"git init -q && touch cluster.yaml && {commit} && pipeline plan")
    assert "no plan was saved" in run(f"echo more >cluster.yaml && {commit} && pipeline apply")
    assert run("git reset -q --hard HEAD^ && pipeline apply") == "the-plan\n"
    assert "no plan was saved" in run("pipeline apply")


@pytest.mark.slow
def test_state_in_a_commit_is_refused_in_the_copy_too(tmp_path: Path) -> None:
    cluster = "name: x\nhosts: {a: 10.5.0.1}\nlayers: {cache: {}}\n"
    write_tree(tmp_path, {"cluster.yaml": cluster, ".holdfast/vault.json": "{}"})
    commit_all(tmp_path)
    environment = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": str(tmp_path)}
    argv = (FOLDER / "pipeline", "check")
    done = subprocess.run(argv, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode != 0, "git tracks" in done.stderr) == (True, True), done.stderr
