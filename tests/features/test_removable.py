"""A feature goes with its folder and its line in the catalog, and the core keeps working."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.support import project

SESSION = """
from pathlib import Path

import holdfast
from tests.support.cli import Desk, a_shop

def test_the_core_works(tmp_path, monkeypatch, capsys):
    assert Path(holdfast.__file__).is_relative_to(Path(__file__).parent)
    a_shop(tmp_path)
    desk = Desk(tmp_path, monkeypatch, capsys)
    for command in ("--help", "plan", "apply --yes", "plan --exit-code"):
        code, printed, errors = desk.holdfast(*command.split())
        assert code == 0, printed + errors
    # The imitated servers run no engines, so the cluster is not healthy.
    assert "members on 3 hosts" in desk.holdfast("status")[1]
"""


@pytest.mark.slow
@pytest.mark.parametrize("feature", ["audit", "diagnose", "staging", "live_import"])
def test_plan_apply_and_status_work_without_a_feature(tmp_path, feature):
    package = tmp_path / "holdfast"
    shutil.copytree(project.SRC, package, ignore=shutil.ignore_patterns("golden", "samples", "__pycache__"))
    shutil.rmtree(package / "features" / feature)
    catalog, removed_lines = re.subn(rf".*features\.{feature}\..*\n", "", (package / "catalog.py").read_text())
    assert removed_lines <= 1
    (package / "catalog.py").write_text(catalog)
    (tmp_path / "test_session.py").write_text(SESSION)
    environment = os.environ | {"PYTHONPATH": f"{tmp_path}:{project.ROOT}"}
    argv = (sys.executable, "-m", "pytest", "-q", "--basetemp=runs", "test_session.py")
    result = subprocess.run(argv, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=300)
    assert result.returncode == 0, result.stdout + result.stderr
