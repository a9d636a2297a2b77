"""The bugs that `lab/test_soak_bugs.py` puts back still fit the code and the planner."""

import subprocess
import sys
from pathlib import Path

import pytest

from holdfast.core.contract.programs import program_part
from scripts.soak.plan import plan_steps, unsupported_reason
from scripts.soak.till_source import write_code
from tests.support.lab.old_bugs import BUGS, OldBug
from tests.support.project import ROOT

each_bug = pytest.mark.parametrize("bug", BUGS, ids=lambda each: each.name)
RENDER = """
import sys
from pathlib import Path
sys.path.append(sys.argv[1])
from scripts.soak.operator import Operator
Operator(Path("cluster.yaml"), Path("log"), None).run("show", "config", "out")
"""


@each_bug
def test_it_can_be_put_back(bug: OldBug) -> None:
    for path, text in bug.faulty_files().items():
        compile(text, path, "exec")


@each_bug
def test_its_seed_gives_its_steps(bug: OldBug) -> None:
    assert not any(unsupported_reason(kind, bug.file.spec) for kind in bug.steps)
    planned = [(each.kind, each.disturbance) for each in plan_steps(bug.seed, bug.steps, len(bug.steps))]
    assert planned == [(kind, bug.disturbance) for kind in bug.steps]


def test_only_its_symptom_in_a_step_counts() -> None:
    bug, loss = BUGS[0], "uploads of soak-1 are lost or damaged: 1 × a"
    assert bug.shows_in(f"step 1  power-cut; on a for 1 s: {loss}")
    assert not bug.shows_in(f"  1  power-cut\n{loss}")
    assert not bug.shows_in("step 1  power-cut; on a for 1 s: clients were not served")


@pytest.mark.slow
def test_the_commands_of_a_soak_test_take_the_code_for_servers_from_the_copy(tmp_path: Path) -> None:
    bug = BUGS[0]
    write_code(tmp_path / "app", bug.file.runtime)
    (tmp_path / "cluster.yaml").write_text(bug.file.text())
    argv = [*bug.put_back(tmp_path / "faulty"), sys.executable, "-c", RENDER, str(ROOT)]
    subprocess.run(argv, cwd=tmp_path, check=True)
    parts = next((tmp_path / "out").rglob("PARTS.txt")).read_text()
    assert "program holdfast-node, version" in parts
    assert program_part().digest not in parts
