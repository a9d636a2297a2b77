"""Installing the program in a temporary folder, and starting it through a launcher."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from holdfast.core import agent
from holdfast.core.contract.parts import Program
from holdfast.core.contract.programs import CURRENT_VERSION, launcher_file, program_sources
from holdfast.core.manifest import serialize_for_act, serialize_for_look
from holdfast.core.service import act, look
from holdfast.core.service.protocol import Data, Helper
from holdfast.host.ledger import read_ledger
from tests.support import project

SERVICE = "holdfast/toy/service"
# Prints its version, then waits for a line, and imports a module only after that.
JOB = """import sys
if __name__ == "__main__":
    print({version!r}, *sys.argv[1:], flush=True)
    sys.stdin.readline()
    from .late import VERSION
    print(VERSION)
"""


@pytest.fixture
def link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr("holdfast.host.ledger.LEDGER", tmp_path / "ledger.json")
    monkeypatch.setattr("holdfast.host.files._flush_file_system", lambda _folder: None)
    return tmp_path / "lib/current"


def install(link: Path, version: str) -> None:
    packages = ("holdfast", "holdfast/host", "holdfast/toy", SERVICE)
    sources = {f"{package}/__init__.py": "" for package in packages} | {
        "holdfast/catalog.py": 'COMPONENTS = {"toy": "holdfast.toy"}',
        "holdfast/host/node.py": program_sources()["holdfast/host/node.py"],
        "holdfast/host/errors.py": program_sources()["holdfast/host/errors.py"],
        f"{SERVICE}/__main__.py": JOB.format(version=f"main of {version}"),
        f"{SERVICE}/switchover.py": JOB.format(version=version),
        f"{SERVICE}/late.py": f"VERSION = {version!r}\n",
    }
    part = serialize_for_act(Program(str(link), version), {}) | {"sources": sources}
    act.install_program(read_ledger(), "base@a", part)


def inspect(link: Path, version: str) -> Data:
    answer = look.answer({"parts": [serialize_for_look(Program(str(link), version), {})]})
    assert not answer["obsolete_files"]
    return dict(answer["states"][f"program:{link}"])


def launcher_argv(link: Path, subcommand: str = "") -> list[str]:
    path = link.with_name("launcher")
    path.write_text(launcher_file(str(path), subcommand).content.replace(CURRENT_VERSION, str(link)))
    return [sys.executable, "-BIS", str(path)]


def run(*argv: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(argv, input="", capture_output=True, text=True)


def list_versions(link: Path) -> list[str]:
    return sorted(folder.name.partition("-")[0] for folder in link.parent.glob("versions/[!.]*"))


def test_the_program_is_installed_once_for_all_users(link: Path) -> None:
    assert inspect(link, "one")["state"] == "absent"
    umask = os.umask(0o077)
    try:
        install(link, "one")
    finally:
        os.umask(umask)
    folder = link.resolve()
    assert {path.stat().st_mode & 0o777 for path in (folder, *folder.rglob("*"))} == {0o644, 0o755}
    assert inspect(link, "one")["state"] == "same"
    install(link, "one")
    assert link.resolve() == folder
    assert inspect(link, "two")["state"] == "differs"
    assert inspect(link, "two")["sha256"] == read_ledger()["files"][str(link)]["sha256"], "an update is no drift"


@pytest.mark.parametrize(
    ("subcommand", "argv", "output"),
    [
        ("", ("toy", "switchover", "x"), "one x"),
        ("toy", ("handover", "x"), "one x"),
        ("toy", ("late", "x"), "main of one late x"),
        ("toy", ("../toy/switchover",), "main of one ../toy/switchover"),
        ("toy switchover", (), "one"),
    ],
)
def test_a_launcher_runs_its_subcommand(link: Path, subcommand: str, argv: tuple[str, ...], output: str) -> None:
    install(link, "one")
    assert run(*launcher_argv(link, subcommand), *argv).stdout.splitlines() == [output, "one"]


def test_a_host_error_ends_a_subcommand_with_its_message(link: Path) -> None:
    install(link, "one")
    source = 'from holdfast.host.errors import HostError\nif __name__ == "__main__":\n    raise HostError("no")\n'
    (link / SERVICE / "failing.py").write_text(source)
    result = run(*launcher_argv(link), "toy", "failing")
    assert (result.returncode, result.stderr) == (1, "no\n")


@pytest.mark.parametrize("argv", [(), ("nothing",), ("host", "node")])
def test_a_wrong_subcommand_lists_the_right_ones(link: Path, argv: tuple[str, ...]) -> None:
    install(link, "one")
    result = run(*launcher_argv(link), *argv)
    assert (result.returncode, "  toy [switchover]\n" in result.stderr) == (1, True)


def test_python_uses_the_bytecode(link: Path) -> None:
    install(link, "one")
    python, *arguments = launcher_argv(link, "toy switchover")
    assert (
        f"code object from '{link.resolve()}/{SERVICE}/__pycache__/switchover."
        in run(python, "-v", *arguments).stderr
    )


def test_a_process_keeps_its_version_and_other_old_versions_go(link: Path) -> None:
    install(link, "one")
    argv = launcher_argv(link, "toy switchover")
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        assert process.stdout.readline() == "one\n"
        for version in ("two", "three", "four"):
            install(link, version)
        assert list_versions(link) == ["four", "one", "three"]
        assert process.communicate("\n")[0] == "one\n"
    install(link, "five")
    assert list_versions(link) == ["five", "four"]


@pytest.mark.parametrize("pattern", ["late.py", "__pycache__/late.*"])
def test_a_damaged_file_is_drift_and_is_repaired(link: Path, pattern: str) -> None:
    install(link, "one")
    assert inspect(link, "one")["state"] == "same"
    next((link / SERVICE).glob(pattern)).write_text("")
    state = inspect(link, "one")
    assert (state["state"], "late" in state["reason"], "sha256" in state) == ("differs", True, False)
    install(link, "one")
    assert inspect(link, "one")["state"] == "same"


def test_a_new_python_gets_its_own_bytecode(link: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(link, "one")
    monkeypatch.setattr(sys.implementation, "cache_tag", "cpython-399")
    assert inspect(link, "one")["state"] == "differs"


def test_a_failed_installation_leaves_the_old_version(link: Path) -> None:
    install(link, "one")
    part = serialize_for_act(Program(str(link), "two"), {}) | {"sources": {"a": "", "a/b.py": ""}}
    with pytest.raises(FileExistsError):
        act.install_program(read_ledger(), "base@a", part)
    assert (inspect(link, "one")["state"], list_versions(link)) == ("same", ["one"])


HELPERS = [
    name
    for name, path in project.modules().items()
    if "\ndef answer(" in project.text(path)
    and "Request)" in project.text(path)
    and ".service." in name
    and ".engine" not in name
]


@pytest.mark.parametrize("module", HELPERS)
def test_the_helpers_load_without_files_as_on_a_server(module):
    # The request carries the helper's modules but asks for another helper, so that nothing is changed.
    request = agent.encode_request(Helper(module), {"module": "nothing"})
    result = subprocess.run(agent.ARGV, input=request, capture_output=True, timeout=30)
    assert (result.returncode, result.stderr) == (0, b"")
