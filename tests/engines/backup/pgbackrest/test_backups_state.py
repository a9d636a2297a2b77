"""The cluster's state in pgBackRest's repositories: only its own vault replaces it, and failures are told."""

import shutil
from pathlib import Path

import pytest

from holdfast.core.contract.probes import State
from holdfast.engines.backup.pgbackrest.build import UPLOAD_RESULTS
from holdfast.engines.backup.pgbackrest.readings import read_backup
from holdfast.engines.backup.pgbackrest.service import cluster_state as state
from holdfast.engines.backup.pgbackrest.service import engine
from holdfast.host import records
from tests.support.file_backups import read, write


@pytest.mark.parametrize(
    ("notes", "expected", "words"),
    [
        ({}, State.OK, ""),
        ({"2": {"version": 1}}, State.OK, ""),
        ({"1": {"why": "it is no longer in the cluster file"}}, State.OK, ""),
        ({"2": {"why": "Access Denied"}}, State.DEGRADED, "c lacks the cluster's state"),
        ({"2": {"foreign": True}}, State.DEGRADED, "holdfast join"),
    ],
)
def test_status_tells_why_a_repository_lacks_the_state(notes: object, expected: State, words: str) -> None:
    found = read_backup({"uploads": notes, "now": 1000}, {"2": "c"})
    assert (found.state, words in found.reason) == (expected, True)


def test_the_probe_reads_the_note_that_the_program_writes() -> None:
    assert str(state.UPLOAD_RESULTS_FILE) == UPLOAD_RESULTS


# With the real engine


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """This computer as the host of a repository."""
    monkeypatch.setattr(engine, "PGBACKREST", shutil.which("pgbackrest") or pytest.skip("no pgbackrest here"))
    for name, file in {"STATE": "STATE", "UPLOAD_RESULTS_FILE": "SENT", "REPOSITORY_CONFIG": "OWN"}.items():
        monkeypatch.setattr(state, name, tmp_path / file)
    return tmp_path / "repository"


def upkeep(repository: Path, key: str, **contents: str) -> state.UploadResult:
    """Copy a state as a cluster does that has this key of backups; return the note."""
    options = f"repo1-path={repository}\nrepo1-cipher-type=aes-256-cbc\nrepo1-cipher-pass={key}\n"
    (repository.parent / "OWN").write_text(f"[global]\nlog-level-console=warn\nlog-level-stderr=off\n{options}")
    write(repository.parent / "STATE", **contents)
    state.upload_state()
    return recorded()


def recorded() -> state.UploadResult:
    return records.read(dict[int, state.UploadResult], state.UPLOAD_RESULTS_FILE)[1]


def test_a_vault_replaces_its_own_state_and_no_other(repository: Path) -> None:
    upkeep(repository, "ours", current="first", old="a release")
    rotated = {"current": "sealed with a new recovery key", "new": "the release, sealed anew"}
    assert upkeep(repository, "ours", **rotated).version
    assert upkeep(repository, "theirs", current="set up without join") == state.UploadResult(is_foreign=True)
    assert read(repository / "state") == rotated


def test_a_repository_of_an_older_version_belongs_to_the_key_of_its_backups(repository: Path) -> None:
    upkeep(repository, "ours", current="first", old="a release")
    (repository / "backup/postgres").mkdir(parents=True)
    (repository / state.OWNER_FILE).rename(repository / "backup/postgres/backup.info.copy")
    (repository / "backup/postgres/backup.info").write_text("damaged")
    assert upkeep(repository, "theirs", current="set up without join") == state.UploadResult(is_foreign=True)
    assert read(repository / "state") == {"current": "first", "old": "a release"}
    assert upkeep(repository, "ours", current="second").version
    assert read(repository / "state") == {"current": "second"}


def test_a_failed_copy_is_noted_and_tried_again(repository: Path) -> None:
    repository.mkdir()
    (repository / "state").touch()
    assert "Not a directory" in upkeep(repository, "ours", current="first").error
    (repository / "state").unlink()
    state.upload_state()
    assert read(repository / "state") == {"current": "first"}
    assert not recorded().error
