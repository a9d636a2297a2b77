"""From the wheel and an empty folder to a merged change that is live. A second lab stands for production."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.lab.cluster import LabCluster
from tests.support.lab.installed import from_wheel, run
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

GIT = ("git", "-c", "user.name=Ada", "-c", "user.email=ada@example.org")
SERVERS, VIP, LAB = ("10.87.1.11", "10.87.1.12", "10.87.1.13"), "10.87.1.100", "10.87.2.0/24"


@pytest.fixture(scope="module")
def clone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A runner's clone on the branch of a merge request. Beside it, ``office`` is the operator's folder, on main."""
    top = tmp_path_factory.mktemp("pipeline")
    office, clone = top / "office", top / "clone"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", str(from_wheel(top / "installed").parent), prepend=os.pathsep)
        patch.setenv("HOLDFAST_LAB_NETWORK", LAB)
        patch.setenv("XDG_STATE_HOME", str(top / "state"))
        run(top, *GIT, "init", "-b", "main", office)
        run(office, "holdfast", "init", *SERVERS, "--vip", VIP)
        shutil.copy(ROOT / "examples/pipeline/pipeline", office)
        run(office, *GIT, "add", ".")
        run(office, *GIT, "commit", "-m", "The cluster")
        run(top, *GIT, "clone", office, clone)
        run(clone, *GIT, "switch", "-c", "change")
        commit(clone, "app/main.py", "Hello", "Welcome")
        commit(clone, "cluster.yaml", "edge: {vip", "edge: {max_body_size: 77m, vip")
        yield clone


def commit(clone: Path, name: str, before: str, after: str) -> None:
    (clone / name).write_text((clone / name).read_text().replace(before, after))
    run(clone, *GIT, "commit", "-am", after)


def test_a_change_is_tried_in_a_lab(clone: Path) -> None:
    run(clone, "./pipeline", "check")
    said = run(clone, "./pipeline", "lab", "main")
    print(said)
    assert "77m" in said
    assert "released." in said
    assert "leader-crash" in (clone / "pipeline-reports/junit.xml").read_text()
    assert not run(clone, "ip", "route", "show", LAB), "the lab is gone"


@pytest.fixture
def production(clone: Path) -> Iterator[LabCluster]:
    office = clone.with_name("office")
    try:
        run(office, "holdfast", "lab", "up")
        run(office, "holdfast", "apply", "-y")
        yield LabCluster(office, (office / "cluster.yaml").read_text())
    finally:
        run(office, "holdfast", "lab", "down")


def test_only_the_plan_that_was_shown_is_applied(clone: Path, production: LabCluster) -> None:
    recovery_key = run(production.folder, "holdfast", "secret", "recovery-key").strip()
    ssh_key = (production.folder / ".holdfast/ssh/id_ed25519").read_text()
    host_keys = (production.folder / ".holdfast/known_hosts.json").read_text()
    given = {"HOLDFAST_RECOVERY_KEY": recovery_key, "HOLDFAST_SSH_KEY": ssh_key, "HOLDFAST_HOST_KEYS": host_keys}

    def job(step: str, expect: int = 0) -> str:
        said = run(clone, "./pipeline", step, expect=expect, **given)
        production.refuse_secrets(said, step)
        return said

    def page() -> str:
        return production.inside("a", "curl", "-sk", f"https://{VIP}/")

    production.ready()
    job("plan")
    shown = (clone / "pipeline-reports/plan.md").read_text()
    print(shown)
    assert "77m" in shown
    assert "differs from the live release" in shown

    run(clone, *GIT, "switch", "main")
    run(clone, *GIT, "merge", "--squash", "change")
    run(clone, *GIT, "commit", "-m", "Merged")
    commit(clone, "cluster.yaml", "77m", "78m")
    assert "no plan was saved" in job("apply", expect=1)
    run(clone, *GIT, "reset", "--hard", "HEAD^")

    production.inside("b", "sed", "-i", "$a # by hand", "/etc/sysctl.d/60-holdfast.conf")
    assert "the plan is stale" in job("apply", expect=1)
    assert page().startswith("Hello")
    production.inside("b", "sed", "-i", "$d", "/etc/sysctl.d/60-holdfast.conf")

    job("apply")
    assert page().startswith("Welcome")
    assert "77m" in production.inside("c", "cat", "/etc/nginx/nginx.conf")
    assert "no plan was saved" in job("apply", expect=1)
    assert not list(clone.rglob("vault.json")), "no secret stays on the runner"
