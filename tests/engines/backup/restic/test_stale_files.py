"""Which of a shared folder's stale files fail a backup."""

from pathlib import Path

import pytest

from holdfast.engines.backup.restic.service.repository import is_harmless


@pytest.mark.parametrize(
    "form",
    [
        "incomplete metadata for {0}: xattr.list {0}",
        "failed to save {0}: read {0}",
        "open {0}",
        "lstat {0}",
        "readdirnames {0} failed: readdirent {0}",
    ],
)
def test_only_a_stale_file_without_contents_is_harmless(tmp_path: Path, form: str) -> None:
    def harmless(why: str) -> list[str]:
        names = ("empty", "gone", "a: picture", "folder", "garbled\ufffd")
        return [each for each in names if is_harmless(f"error: {form.format(tmp_path / each)}: {why}")]

    (tmp_path / "empty").touch()
    (tmp_path / "a: picture").write_text("whole")
    (tmp_path / "folder").mkdir()
    assert harmless("stale NFS file handle") == ["empty", "gone"]
    assert harmless("input/output error") == []
