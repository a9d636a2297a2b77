"""The state folder: what its writers merge or refuse, its place outside git, and the repair of sealed copies."""

import base64
import io
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from holdfast.common.errors import Exit
from holdfast.core.design.layout import layout_of
from holdfast.core.host_changes.transition import forget_layout, write_layout
from holdfast.core.opening import open_design
from holdfast.state import sealing
from holdfast.state.folder import FolderChangedError, command_in
from holdfast.state.releases import Releases
from holdfast.state.vault import FOLDER, Vault
from tests.support.cli import Desk, a_shop, released
from tests.support.state import KEY, another, recovery_key

needs_git = pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")


def store(file: Path, name: str, text: str) -> None:
    vault = Vault.beside(file)
    vault.set_operator_secret(name, text)
    vault.save()


def set_secret(desk: Desk, name: str) -> None:
    desk.monkeypatch.setattr("sys.stdin", io.StringIO("a value"))
    assert desk.holdfast("secret", "set", name)[0] == Exit.OK


def git(folder: Path, *words: str) -> str:
    return subprocess.run(("git", *words), cwd=folder, check=True, capture_output=True, text=True).stdout


@pytest.fixture
def ann(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    a_shop(tmp_path / "ann")
    return released(Desk(tmp_path / "ann", monkeypatch, capsys), "first", "second")


def test_different_values_are_merged_and_the_same_one_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "cluster.yaml"
    store(file, "given/app/replaced", "old")
    store(file, "given/app/removed", "old")
    waiting = Vault.beside(file)
    store(file, "given/app/replaced", "new")
    store(file, "given/app/removed", "")
    waiting.set_operator_secret("given/app/own", "mine")
    waiting.save()
    waiting.set_operator_secret("given/app/replaced", "mine too")
    with pytest.raises(FolderChangedError):
        waiting.save()
    assert Vault.beside(file).operator_secrets_of("app", ("REPLACED", "OWN")) == {"REPLACED": "new", "OWN": "mine"}
    assert "removed" not in waiting.path.read_text()


@pytest.mark.parametrize(
    "write",
    [
        lambda file: store(file, "staging/app", "a copy"),
        lambda file: Releases.beside(file).set_history("app", ("a" * 64,)),
        lambda file: Releases.beside(file).store("a" * 64, tuple),
        lambda file: Releases.beside(file).end_rollback("app"),
        lambda file: Releases.beside(file).prune(),
        lambda file: write_layout(file.parent / FOLDER, layout_of(open_design(file))),
        lambda file: forget_layout(file.parent / FOLDER),
    ],
)
def test_no_writer_goes_on_after_another_command_s_change(desk: Desk, write: Callable[[Path], None]) -> None:
    file, folder = desk.folder / "cluster.yaml", desk.folder / FOLDER
    write_layout(folder, layout_of(open_design(file)))
    Releases(folder).begin_rollback("app", 1)
    with command_in(folder, "apply"):
        (folder / "a-later-kind-of-state").write_text("by another command")
        with pytest.raises(FolderChangedError):
            write(file)


@pytest.mark.slow
def test_join_keeps_a_secret_that_is_not_applied_yet_but_not_one_that_a_colleague_removed(ann: Desk) -> None:
    set_secret(ann, "SHARED")
    assert ann.holdfast("app", "restart", "-y")[0] == Exit.OK
    set_secret(ann, "WAITING")
    ann.monkeypatch.setenv(KEY, recovery_key(ann))
    bob = another(ann)
    for words in (("join",), ("secret", "remove", "SHARED"), ("app", "restart", "-y")):
        assert bob.holdfast(*words)[0] == Exit.OK
    ann.monkeypatch.chdir(ann.folder)
    assert "kept this folder's change of WAITING" in ann.holdfast("join")[2]
    assert ann.holdfast("secret", "list")[1] == "app  WAITING\n"


@pytest.mark.slow
def test_apply_repairs_a_copy_that_was_sealed_with_a_former_key(ann: Desk) -> None:
    key, kept = recovery_key(ann), ann.machines["b"].kept
    current = sealing.open_current(key, base64.b64decode(kept["current"]))
    assert current
    kept["current"] = base64.b64encode(sealing.seal("former", "current", current.archive)).decode()
    assert "apply renews the state on b:" in ann.holdfast("plan")[1]
    assert ann.holdfast("apply", "-y")[0] == Exit.OK
    assert all(sealing.open_current(key, base64.b64decode(each.kept["current"])) for each in ann.machines.values())
    assert "renews" not in ann.holdfast("plan")[1]


@needs_git
def test_git_adds_nothing_of_a_new_folder_nor_of_one_from_before(desk: Desk) -> None:
    git(desk.folder, "init")
    set_secret(desk, "PAYMENT_KEY")
    assert FOLDER not in git(desk.folder, "add", "--all", "--dry-run")
    (desk.folder / FOLDER / ".gitignore").unlink()
    assert desk.holdfast("check")[0] == Exit.OK
    assert FOLDER not in git(desk.folder, "add", "--all", "--dry-run")


@needs_git
def test_check_fails_while_git_tracks_the_folder_and_runs_nothing_that_the_project_names(desk: Desk) -> None:
    git(desk.folder, "init")
    set_secret(desk, "PAYMENT_KEY")
    git(desk.folder, "add", "--force", f"{FOLDER}/vault.json")
    monitor, trace = desk.folder / "monitor", desk.folder / "monitor-ran"
    monitor.write_text(f"#!/bin/sh\ntouch {trace}\n")
    monitor.chmod(0o755)
    git(desk.folder, "config", "core.fsmonitor", str(monitor))
    exit_code, _, said = desk.holdfast("check")
    assert (exit_code, "git rm -r --cached" in said, trace.exists()) == (Exit.ERROR, True, False)
    git(desk.folder, "rm", "-r", "--cached", FOLDER)
    assert trace.exists()
    assert desk.holdfast("check")[0] == Exit.OK
