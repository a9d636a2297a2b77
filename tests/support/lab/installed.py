"""Holdfast as users get it: installed into an environment of its own, away from this clone."""

import os
import re
import subprocess
import sys
from pathlib import Path

from holdfast import __version__
from tests.support.lab.cluster import short
from tests.support.project import ROOT

RELEASED = re.compile(r"^## (\S+) \(\d.*\n\nCommit `([0-9a-f]{40})`", re.MULTILINE)
# Builds what has no release yet, as an apply does before it changes anything.
BUILD = """
import pathlib
from holdfast.core import opening as clusters
from holdfast.core.apply import steps as changes
changes.build_missing_artifacts(clusters.open_cluster(pathlib.Path("cluster.yaml")))
"""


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


def install_last_release(folder: Path) -> Path:
    """Install the last released version in a folder, and return its command."""
    released = RELEASED.findall((ROOT / "CHANGELOG.md").read_text())
    version, commit = next(release for release in released if release[0] != __version__)
    holdfast = from_commit(folder, commit)
    assert run(folder, holdfast, "--version").split() == ["holdfast", version]
    return holdfast
