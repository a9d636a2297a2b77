"""What a dead process or a power cut leaves behind stops nothing: locks, half-written files, damaged data."""

import hashlib
import json
import os
from pathlib import Path

import pytest

from holdfast.core.contract.probes import read_quarantine
from holdfast.engines.backup.restic.service import progress, repair
from holdfast.engines.system.base.service import put_aside
from holdfast.host import crashes
from holdfast.host import ledger as ledgers

BLOCK, OTHER = "01MAM3AK2ZXZ27M36P49E0TG8P", "01MAM3AKA2TJCNRE4WRCZ97NZN"
FAILED = "opening storage failed"


@pytest.mark.parametrize(
    ("said", "aside"),
    [
        ("open /d/{BLOCK}/chunks: no such file or directory", [BLOCK]),
        ("/d/metrics2/chunks_head/000001: invalid magic number bcd2c4c6", ["chunks_head"]),
        # It does not say where: each block is tried.
        ("read TOC: invalid size", [OTHER]),
        # It is well when there is room again.
        ("write /d/wal/00000004: no space left on device", []),
    ],
)
def test_what_an_engine_cannot_open_is_put_aside(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, said: str, aside: list[str]
) -> None:
    """As Prometheus of Debian 13 says it."""
    folder, test = tmp_path / "metrics2", tmp_path / "test"
    for name in (BLOCK, OTHER, "chunks_head", "wal"):
        (folder / name).mkdir(parents=True)
    test.write_text(f"#!/bin/sh\ncase $1 in *{OTHER}) exit 1 ;; esac\n")
    test.chmod(0o755)
    words = ["Starting TSDB ...", f'err="{FAILED}: {said}"'.replace("{BLOCK}", BLOCK)]
    monkeypatch.setattr(crashes, "read_fatal_output", lambda _unit: words)
    monkeypatch.setattr(put_aside, "drop_privileges", lambda _user, path: path.mkdir(exist_ok=True))
    put_aside.main("x.service", "x", str(folder), FAILED, str(test), "wal", "chunks_head")
    there = [path.name for path in tmp_path.glob("metrics2.damaged/*/*")]
    assert there == aside
    assert not [name for name in aside if (folder / name).exists()]


def test_when_all_blocks_are_well_the_newest_figures_are_put_aside(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "metrics2/wal").mkdir(parents=True)
    monkeypatch.setattr(crashes, "read_fatal_output", lambda _unit: [f"{FAILED}: segments are not sequential"])
    monkeypatch.setattr(put_aside, "drop_privileges", lambda _user, path: path.mkdir())
    put_aside.main("x.service", "x", str(tmp_path / "metrics2"), FAILED, "", "wal", "chunks_head")
    assert not list((tmp_path / "metrics2").iterdir())


@pytest.mark.parametrize("cause", ["No space left on device", "disk quota exceeded"])
def test_a_full_disk_on_another_line_shows_that_nothing_is_damaged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    marker = tmp_path / "partitions/20270105/marker"
    marker.parent.mkdir(parents=True)
    marker.touch()
    output = [f"cannot write to a file: {cause}", "panic: cannot open the partition 20270105"]
    monkeypatch.setattr(crashes, "read_fatal_output", lambda _unit: output)
    monkeypatch.setattr(put_aside, "drop_privileges", lambda _user, path: path.mkdir())
    put_aside.main("x.service", "x", str(tmp_path / "partitions"), "FATAL|panic", "")
    assert marker.exists()


def test_what_was_put_aside_is_told() -> None:
    found = read_quarantine({"entries": {f"/var/lib/x.damaged/{BLOCK}.1798118400": 0}}, "/var/lib/x.damaged")
    assert f"damaged data ({BLOCK}.1798118400) was moved to /var/lib/x.damaged" in found.warning
    assert not read_quarantine({"entries": {}}, "/var/lib/x.damaged").warning


# The repository of files, as the host that keeps it finds it after a power cut.


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    root = tmp_path / "repository"
    for folder in ("keys", "locks", "snapshots", "index", "data/ab"):
        (root / folder).mkdir(parents=True)
    (root / "config").write_text("config")
    written(root / "keys")
    for name in ("QUARANTINE", "REINDEX_MARKER", "SPARE_KEYS"):
        monkeypatch.setattr(repair, name, tmp_path / name.lower())
    return root


def written(folder: Path, cut: int | None = None, name: str = "") -> Path:
    """Write a file as the engine does: called by what is in it."""
    content = os.urandom(100)
    file = folder / (name or hashlib.sha256(content).hexdigest())
    file.write_bytes(content[:cut])
    return file


def test_damaged_files_of_a_repository_are_found(repository: Path) -> None:
    for folder in ("locks", "snapshots", "index", "data/ab"):
        written(repository / folder)
    # So many bytes are left of each.
    broken = {written(repository / folder, left) for folder, left in (("locks", 20), ("index", 50), ("data/ab", 0))}
    assert set(repair.find_damaged_files(repository)) == broken


def test_without_its_config_a_repository_gets_it_back(repository: Path) -> None:
    assert repair.sync_spare_keys(repository, repair.SPARE_KEYS)
    (repository / "config").write_text("")
    for key in (repository / "keys").iterdir():
        key.unlink()
    assert repair.sync_spare_keys(repository, repair.SPARE_KEYS)
    assert (repository / "config").read_text() == "config"
    assert len(list((repository / "keys").iterdir())) == 1


def test_a_repository_that_was_just_being_made_is_made_anew(repository: Path) -> None:
    (repository / "config").unlink()
    assert not repair.sync_spare_keys(repository, repair.SPARE_KEYS)
    assert not (repository / "keys").exists()


def test_notes_that_were_cut_off_are_forgotten(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "note.json"
    monkeypatch.setattr(progress, "PROGRESS", path)
    progress.update_progress(newest_backup_at={"a": 1})
    progress.update_progress(errors={"b": "silent"})
    assert progress.read_progress() == progress.BackupProgress(newest_backup_at={"a": 1}, errors={"b": "silent"})
    for rest in ("", '{"newest": {"a"'):
        path.write_text(rest)
        assert progress.read_progress() == progress.BackupProgress()


@pytest.mark.parametrize("rest", ["", '{"files": {"/etc/ho'])
def test_a_damaged_ledger_is_brought_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rest: str) -> None:
    ledger = tmp_path / "ledger.json"
    monkeypatch.setattr(ledgers, "LEDGER", ledger)
    for number in (1, 2, 3):
        ledgers.write_ledger(ledgers.read_ledger() | {"vault": f"v{number}"})
    # Not into the file that holds what was there before.
    with ledger.open("r+") as file:
        file.truncate(0)
        file.write(rest)
    assert ledgers.read_ledger()["vault"] == "v2"
    assert json.loads(ledger.read_text())["vault"] == "v2"
