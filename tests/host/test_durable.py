"""What is flushed when: data before the rename that shows it, the folder after it. And what a crash leaves behind."""

import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from holdfast.host import files


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The flushes and renames from now on, in their order; all of them are really made."""
    seen: list[str] = []

    def watch(owner: object, name: str, words: Callable[..., str]) -> None:
        real = getattr(owner, name)

        def watched(*args: object, **more: object) -> None:
            seen.append(words(*args))
            real(*args, **more)

        monkeypatch.setattr(owner, name, watched)

    def flushed(descriptor: int) -> str:
        path = Path(f"/proc/self/fd/{descriptor}").readlink()
        return f"fsync {path.name}/" if path.is_dir() else f"fsync {path.read_text()!r}"

    watch(os, "fsync", flushed)
    watch(os, "rename", lambda _, new: f"rename to {new}")
    watch(files, "_flush_file_system", lambda _: "syncfs")
    return seen


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (tmp_path / "home").mkdir()
    return tmp_path / "home"


def test_a_file_is_flushed_before_it_is_seen_and_its_name_afterwards(home: Path, calls: list[str]) -> None:
    files.replace(home / "new/note", "text", 0o640)
    assert calls == ["fsync home/", "fsync 'text'", "rename to note", "fsync new/"]
    assert (home / "new/note").stat().st_mode & 0o777 == 0o640


def test_a_directory_is_flushed_with_all_in_it_before_it_is_seen(home: Path, calls: list[str]) -> None:
    with files.temporary_folder(home) as draft:
        (draft / "page").write_text("text")
        files.move(draft, home / "release")
    assert calls[:3] == ["syncfs", "rename to release", "fsync home/"]


def test_links_and_removals_are_flushed(home: Path, calls: list[str]) -> None:
    files.link(home / "current", "release")
    files.remove(home / "current")
    files.remove(home / "current")
    assert calls == ["rename to current", "fsync home/", "fsync home/"]


def test_a_writer_that_fails_leaves_the_old_file_and_nothing_else(home: Path) -> None:
    files.replace(home / "note", "old")
    with pytest.raises(ZeroDivisionError), files.replacing(home / "note") as file:
        file.write(b"new" * (1 // 0))
    assert {each.name: each.read_text() for each in home.iterdir()} == {"note": "old"}


def test_writers_side_by_side_never_mix(home: Path) -> None:
    def write_and_read(letter: str) -> int:
        files.replace(home / "note", letter * 100_000)
        text = (home / "note").read_text()
        return text.count(text[0])

    with ThreadPoolExecutor(4) as pool:
        assert set(pool.map(write_and_read, "abcdefghijkl")) == {100_000}


def test_drafts_of_a_crash_go_when_nobody_can_be_at_them(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (home / ".holdfast-0123456789ab/half").mkdir(parents=True)
    (home / ".holdfast-reserve").touch()
    files.replace(home / "note", "")
    assert len(list(home.iterdir())) == 3
    later = time.time() + files.ABANDONED_AFTER_S + 1
    monkeypatch.setattr(time, "time", lambda: later)
    files.replace(home / "note", "")
    assert sorted(each.name for each in home.iterdir()) == [".holdfast-reserve", "note"]
