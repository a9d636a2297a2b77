"""No command uses state that came through git."""

import shlex
import shutil
from pathlib import Path

import pytest

from holdfast.cli.dispatch import load_command
from holdfast.cli.verbs import all_verbs
from holdfast.common.errors import Exit, KnownError
from holdfast.state.origin import refuse_planted_state
from holdfast.state.vault import Vault
from tests.support.cli import Desk
from tests.support.git import commit_all, git
from tests.support.opened_files import opened_paths, write_tree

CLUSTER = "name: x\nhosts: {a: 10.5.0.1}\nlayers: {cache: {}}\n"
VAULT = '{"vault/recovery": "PLANTED"}'
FILE = Path("cluster.yaml")


@pytest.fixture
def desk(tmp_path, monkeypatch, capsys):
    write_tree(tmp_path / "repository/deploy", {"cluster.yaml": CLUSTER})
    git(tmp_path / "repository", "init")
    return Desk(tmp_path / "repository/deploy", monkeypatch, capsys)


@pytest.mark.slow
def test_every_command_refuses_before_it_reads_the_vault(desk):
    write_tree(desk.folder, {".holdfast/vault.json": VAULT, "old/a": "", "old.sql.gz": ""})
    commit_all(desk.folder.parent)
    for name, verb in all_verbs().items():
        is_tried = verb.examples and not name.startswith("lab ")
        if is_tried and any(param.name == "file" for param in load_command(name).params):
            words = shlex.split(verb.examples[0], comments=True)[1:]
            with opened_paths() as opened:
                code, _, said = desk.holdfast(*words)
            assert (code, "git tracks" in said) == (Exit.ERROR, True), name
            assert str(desk.folder / ".holdfast/vault.json") not in opened, name


BARE_REPOSITORY = {"HEAD": "ref: refs/heads/main\n", "objects/a": "", "refs/a": "", "config": "[core]\nbare=true\n"}


@pytest.mark.parametrize(
    "entries",
    [
        {".holdfast/known_hosts.json": "{}"},
        {".holdfast": Path("assets"), "assets/vault.json": VAULT},
        {".holdfast": Path("../../elsewhere")},
        {".holdfast/.gitignore": Path("../cluster.yaml")},
        {".HoldFast/vault.json": VAULT},
        {".holdfa\N{LATIN SMALL LIGATURE ST}/vault.json": VAULT},
        {".holdfast/vault.json": VAULT} | BARE_REPOSITORY,
        {f".holdfast/{name}": text for name, text in ({"vault.json": VAULT} | BARE_REPOSITORY).items()},
    ],
)
def test_state_is_refused_in_whatever_form_git_brings_it(desk, entries):
    write_tree(desk.folder, entries)
    commit_all(desk.folder.parent)
    with pytest.raises(KnownError, match="git tracks"):
        Vault.beside(FILE)


def test_a_submodule_is_refused_also_after_a_commit_has_dropped_it(desk, tmp_path):
    write_tree(tmp_path / "planted", {"vault.json": VAULT})
    commit_all(tmp_path / "planted")
    git(desk.folder.parent, "submodule", "add", tmp_path / "planted", "deploy/.holdfast")
    assert "git tracks" in desk.holdfast("secret", "list")[2]
    git(desk.folder.parent, "update-index", "--force-remove", "deploy/.holdfast")
    assert "git tracks" in desk.holdfast("secret", "list")[2]


def test_state_is_refused_if_git_cannot_tell(desk, monkeypatch):
    write_tree(desk.folder, {".holdfast/vault.json": "{}"})
    monkeypatch.setattr(shutil, "which", lambda _name: None)
    with pytest.raises(KnownError, match=r"cannot tell whether .* git is not installed"):
        Vault.beside(FILE)
    shutil.rmtree(desk.folder.parent / ".git")
    assert Vault.beside(FILE).is_new


def test_the_operator_may_keep_the_state_on_another_disk(desk, tmp_path):
    commit_all(desk.folder.parent)
    (tmp_path / "disk").mkdir()
    (desk.folder / ".holdfast").symlink_to(tmp_path / "disk")
    vault = Vault.beside(FILE)
    recovery_key = vault.recovery_key
    vault.save()
    assert Vault.beside(FILE).recovery_key == recovery_key


def test_a_link_to_a_folder_of_other_files_is_no_state(desk, tmp_path):
    write_tree(desk.folder, {".holdfast": tmp_path / "keys", "../../keys/id": "marker"})
    with opened_paths() as opened:
        said = desk.holdfast("check")[2]
    assert "is a link to something that is not the cluster's state" in said
    assert str(tmp_path / "keys/id") not in opened
    assert [path.name for path in (tmp_path / "keys").iterdir()] == ["id"]


def test_the_folders_own_ignore_file_may_be_tracked(desk):
    write_tree(desk.folder, {".holdfast/.gitignore": "*", ".holdfast/vault.json": "{}", ".holdfast-notes/a": ""})
    git(desk.folder, "add", "--force", ".holdfast/.gitignore", ".holdfast-notes")
    assert desk.holdfast("check")[0] == Exit.OK


def test_a_git_file_that_leads_nowhere_tracks_no_state(tmp_path):
    (tmp_path / ".holdfast").mkdir()
    (tmp_path / ".git").write_text("gitdir: /nowhere\n")
    assert refuse_planted_state(tmp_path / ".holdfast") is None
