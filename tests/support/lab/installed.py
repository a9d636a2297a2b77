"""Holdfast as users get it: installed into an environment of its own, away from this clone."""

import os
import subprocess
import sys
from pathlib import Path

from tests.support.lab.cluster import short
from tests.support.project import ROOT


def run(folder: Path, *argv: str | Path, expect: int = 0, **variables: str) -> str:
    """Run a command in a folder, with further environment variables; return all that it printed."""
    environment = os.environ | {"PYTHONPATH": ""} | variables
    done = subprocess.run(argv, cwd=folder, env=environment, input="", capture_output=True, text=True, timeout=1800)
    assert done.returncode == expect, f"{argv}: exit code {done.returncode}\n{short(done.stdout)}{short(done.stderr)}"
    return done.stdout + done.stderr


def from_wheel(folder: Path) -> Path:
    """Build the wheel and install it into a new folder; return the command."""
    run(ROOT, "scripts/dist", folder)
    run(folder, sys.executable, "-m", "venv", ".")
    run(folder, "bin/pip", "install", "--constraint", "constraints.txt", *folder.glob("*.whl"))
    return folder / "bin/holdfast"


def from_commit(folder: Path, commit: str) -> Path:
    """Unpack a commit into a new folder and install it with its own script; return the command."""
    folder.mkdir()
    run(ROOT, "git", "-c", "safe.directory=*", "archive", "--output", folder / "source.tar", commit)
    run(folder, "tar", "-xf", "source.tar")
    run(folder, "scripts/install", PREFIX=str(folder))
    return folder / "bin/holdfast"
