"""A quarantine keeps what a repair replaced, within limits. The files are real; only the disk's size is imitated."""

import os
from pathlib import Path

import pytest

from holdfast.host import quarantine

MIB = 2**20


@pytest.fixture(autouse=True)
def disk_of_30_mib(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def statvfs(_path: Path) -> os.statvfs_result:
        free_bytes = 30 * MIB - sum(path.lstat().st_size for path in tmp_path.rglob("*"))
        return os.statvfs_result((1, 1, 30 * MIB, free_bytes, free_bytes, 0, 0, 0, 0, 255))

    monkeypatch.setattr(os, "statvfs", statvfs)


def repair(folder: Path, size_mib: float) -> Path:
    (folder / "data").mkdir()
    (folder / "data/table").write_bytes(os.urandom(int(size_mib * MIB)))
    return quarantine.move_in(folder / "data", folder / "quarantine")


def test_the_oldest_entries_go_when_the_quarantine_outgrows_its_share(tmp_path: Path) -> None:
    copies = [repair(tmp_path, 1.2) for _ in range(4)]
    assert [(copy / "table").exists() for copy in copies] == [False, False, True, True]


def test_the_newest_entry_stays_even_if_it_is_larger_than_the_share(tmp_path: Path) -> None:
    copies = [repair(tmp_path, 10) for _ in range(2)]
    assert [copy.exists() for copy in copies] == [False, True]


def test_the_number_of_entries_is_limited_and_foreign_files_stay(tmp_path: Path) -> None:
    (tmp_path / "quarantine/000-mine").mkdir(parents=True)
    entries = [quarantine.add_entry(tmp_path / "quarantine") for _ in range(quarantine.MAX_ENTRIES + 2)]
    quarantine.trim(tmp_path / "quarantine")
    assert sorted((tmp_path / "quarantine").iterdir()) == [tmp_path / "quarantine/000-mine", *entries[2:]]


def test_nothing_changes_if_the_replacement_would_not_fit(tmp_path: Path) -> None:
    earlier = repair(tmp_path, 1)
    with pytest.raises(quarantine.NoSpaceError):
        repair(tmp_path, 16)
    assert earlier.exists()
    assert (tmp_path / "data/table").exists()
