"""Labs that several test files share never run beside another lab."""

import os
import subprocess
import sys
from pathlib import Path

SUITE = """
import pytest

def lab(name, scope):
    def fixture():
        print(f"\\nlab: up {name}")
        yield
        print(f"\\nlab: down {name}")
    return pytest.fixture(fixture, scope=scope, name=name)

shared, programs, own = lab("shared_cluster", "session"), lab("programs", "session"), lab("own", "function")

def test_first_shared(shared_cluster): pass
def test_first_program(programs): pass
def test_own(own): pass
def test_second_shared(shared_cluster): pass
def test_second_program(programs): pass
"""
CONFTEST = """
from tests.support.lab.session_labs import SessionLabs

def pytest_configure(config):
    config.pluginmanager.register(SessionLabs())
"""


def test_each_lab_is_made_once_and_ends_before_the_next(tmp_path):
    (tmp_path / "test_labs.py").write_text(SUITE)
    (tmp_path / "conftest.py").write_text(CONFTEST)
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    output = subprocess.check_output([sys.executable, "-m", "pytest", "-s"], cwd=tmp_path, env=environment, text=True)
    events = [line.removeprefix("lab: ") for line in output.splitlines() if line.startswith("lab: ")]
    assert events == [f"{event} {name}" for name in ("own", "programs", "shared_cluster") for event in ("up", "down")]
