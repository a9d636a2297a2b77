"""What a computer gets that is root on all servers: every package as it was tested, and all of ours."""

import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest

import house
from holdfast import __version__
from holdfast.cli.demo import EXAMPLE
from holdfast.design.load import load
from holdfast.runner import version
from holdfast.runner.errors import RunError
from test_tidy import must_be_empty


def locked(name: str) -> dict[str, str]:
    """Return every package that a list of requirements has, with what is said of it there."""
    found = re.findall(r"^([a-z0-9-]+)==(.*(?:\n +--hash=.*)*)", (house.ROOT / name).read_text(), re.MULTILINE)
    return dict(found)


def canonical(requirement: str) -> str:
    return re.sub(r"[-_.]+", "-", re.split(r"[^A-Za-z0-9_.-]", requirement)[0]).lower()


def test_what_is_installed_is_locked() -> None:
    data = tomllib.loads((house.ROOT / "pyproject.toml").read_text())
    project = data["project"]
    tools = [each for extra in project["optional-dependencies"].values() for each in extra]
    needed = [*project["dependencies"], *data["build-system"]["requires"]]
    command, more = locked("requirements.txt"), locked("requirements-dev.txt")
    must_be_empty(
        (each for each in needed if canonical(each) not in command),
        "make lock: requirements.txt has what the command needs",
    )
    must_be_empty(
        (each for each in tools if canonical(each) not in command | more),
        "make lock: requirements-dev.txt has what developers need besides",
    )
    must_be_empty(
        (name for name, words in (command | more).items() if "--hash=sha256:" not in words),
        "what runs on the computer that is root everywhere is known by its hash",
    )


@pytest.mark.slow
def test_an_installed_copy_has_everything(tmp_path: Path) -> None:
    """`make install` copies: what is not packed, a template for instance, would be missed on the first day."""
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(house.ROOT / name, tmp_path)
    shutil.copytree(house.SRC.parent, tmp_path / "src", ignore=shutil.ignore_patterns("__pycache__", "*.egg-info"))
    argv = [sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "--no-build-isolation", "-w", "made", "."]
    subprocess.run(argv, cwd=tmp_path, check=True, capture_output=True)
    (wheel,) = (tmp_path / "made").glob("*.whl")
    packed = set(zipfile.ZipFile(wheel).namelist())
    wanted = (
        path.relative_to(house.SRC.parent).as_posix() for path in house.committed() if house.SRC in path.parents
    )
    # What an engine writes for the example is for tests.
    must_be_empty(
        (name for name in wanted if "/golden/" not in name and name not in packed), "say so in package-data"
    )

    # The demo's example is the repository's, file by file.
    zipfile.ZipFile(wheel).extractall(tmp_path / "unpacked")
    example = tmp_path / "unpacked" / EXAMPLE.relative_to(house.SRC.parent)
    assert load(example / "cluster.yaml") == load(house.ROOT / "cluster.yaml")


def test_the_changelog_begins_with_this_version_or_an_unreleased_one() -> None:
    number, day = re.findall(r"^## (\S+) \((.+)\)", (house.ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[0]
    assert number == __version__ or day == "unreleased"


def test_only_a_newer_version_on_the_servers_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(version, "__version__", "0.9.1")
    for applied_by in ("", "0.9.0", "0.9.1"):
        version.refuse_newer("a", applied_by)
    with pytest.raises(RunError, match=r"install 0\.10\.0 or newer"):
        version.refuse_newer("a", "0.10.0")
