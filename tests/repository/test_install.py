"""What a computer gets that is root on all servers: every package as it was tested, and all of ours."""

import re
import sys
import tarfile
import tomllib
import zipfile
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from holdfast import __version__
from holdfast.config.load import load
from holdfast.testing.demo.steps import EXAMPLE
from tests.support import project
from tests.support.cli import a_shop
from tests.support.lab.installed import run
from tests.support.rules import must_be_empty


def locked(name: str) -> dict[str, str]:
    """Return every package that a list of requirements has, with what is said of it there."""
    found = re.findall(r"^([a-z0-9-]+)==(.*(?:\n +--hash=.*)*)", (project.ROOT / name).read_text(), re.MULTILINE)
    return dict(found)


def canonical(requirement: str) -> str:
    return re.sub(r"[-_.]+", "-", re.split(r"[^A-Za-z0-9_.-]", requirement)[0]).lower()


def test_what_is_installed_is_locked() -> None:
    data = tomllib.loads((project.ROOT / "pyproject.toml").read_text())
    metadata = data["project"]
    tools = [each for extra in metadata["optional-dependencies"].values() for each in extra]
    needed = [*metadata["dependencies"], *data["build-system"]["requires"]]
    command, more, site = (locked(f"requirements{suffix}.txt") for suffix in ("", "-dev", "-site"))
    must_be_empty(
        (each for each in needed if canonical(each) not in command),
        "make lock: requirements.txt has what the command needs",
    )
    must_be_empty(
        (each for each in tools if canonical(each) not in command | more),
        "make lock: requirements-dev.txt has what developers need besides",
    )
    must_be_empty(
        (name for name, words in (command | more | site).items() if "--hash=sha256:" not in words),
        "what runs on the computer that is root everywhere is known by its hash",
    )


def test_ci_runs_the_pythons_that_we_claim() -> None:
    metadata = tomllib.loads((project.ROOT / "pyproject.toml").read_text())["project"]
    claimed = re.findall(r"Python :: (3\.\d+)", " ".join(metadata["classifiers"]))
    jobs = YAML(typ="safe").load(project.ROOT / ".github/workflows/tests.yml")["jobs"]
    assert metadata["requires-python"] == f">={claimed[0]}"
    assert jobs["check"]["strategy"]["matrix"]["python"] == claimed
    assert jobs["test"]["strategy"]["matrix"]["python"] == [claimed[0], claimed[-1]]


@pytest.fixture(scope="module")
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder that `make dist` fills."""
    folder = tmp_path_factory.mktemp("dist")
    run(project.ROOT, "scripts/dist", folder)
    return folder


def files_of_the_package() -> set[str]:
    """Return what an installation needs, by its path below src/. Golden files are for tests only."""
    links = (each for each in EXAMPLE.rglob("*") if each.is_symlink())
    places = {project.SRC: project.SRC} | {link: link.resolve() for link in links}
    return {
        (place / path.relative_to(source)).relative_to(project.SRC.parent).as_posix()
        for place, source in places.items()
        for path in project.committed()
        if path.is_relative_to(source) and "/golden/" not in project.name(path)
    }


@pytest.mark.slow
def test_both_archives_have_every_file_of_the_package(dist: Path) -> None:
    wanted = files_of_the_package()
    with tarfile.open(next(dist.glob("*.tar.gz"))) as source:
        packed = {each.name.partition("/src/")[2] for each in source if each.isfile()}
        must_be_empty(wanted - packed, "the source archive lacks these: add them to package-data")
    with zipfile.ZipFile(next(dist.glob("*.whl"))) as wheel:
        must_be_empty(wanted - set(wheel.namelist()), "the wheel lacks these: add them to package-data")


@pytest.mark.slow
def test_pipx_installs_a_command_that_needs_no_clone(dist: Path, tmp_path: Path) -> None:
    """pip downloads the libraries, so one that only the tests declare is missing here.

    This covers the wheel too: pip builds it from the source archive, as `make dist` does, and installs it.
    """
    (archive,) = dist.glob("*.tar.gz")
    places = (f"PIPX_{name}={tmp_path}" for name in ("HOME", "BIN_DIR", "MAN_DIR"))
    options = f"--pip-args=--no-compile --constraint={dist / 'constraints.txt'}"
    run(tmp_path, "env", *places, sys.executable, "-m", "pipx", "install", archive, options)

    holdfast, folder = tmp_path / "holdfast", tmp_path / "shop"
    folder.mkdir()
    assert run(folder, holdfast, "--version").split() == ["holdfast", __version__]
    for command in ("init", "check", "show config files", "show design design.html"):
        run(folder, holdfast, *command.split())
    assert any((folder / "files").rglob("nginx.conf"))
    assert "postgres" in (folder / "design.html").read_text()

    (example,) = tmp_path.glob(f"venvs/holdfast-ha/lib/*/site-packages/holdfast/{EXAMPLE.name}")
    # A copy, because the clone may have the state of a demo.
    a_shop(tmp_path / "clone")
    assert load(example / "cluster.yaml") == load(tmp_path / "clone/cluster.yaml")


def test_the_changelog_begins_with_this_version_or_an_unreleased_one() -> None:
    number, day = re.findall(r"^## (\S+) \((.+)\)", (project.ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[0]
    assert number == __version__ or day == "unreleased"
