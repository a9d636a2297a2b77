"""Fixtures for tests that run the real restic."""

from pathlib import Path

import pytest

from holdfast.engines.backup.restic.service import progress, receipts, repository, settings
from holdfast.engines.backup.restic.service.backups import back_up
from holdfast.host import records
from tests.support.file_backups import write


@pytest.fixture
def uploads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder of an application, with one backup that has the file "old". Now it has only "new"."""
    paths = {
        settings: "SETTINGS",
        progress: "LOCK RESTORE_STATUS_FOLDER PROGRESS",
        repository: "KEY CACHE",
        receipts: "KEYS",
    }
    for module, name in ((module, name) for module, every in paths.items() for name in every.split()):
        monkeypatch.setattr(module, name, tmp_path / name)
    (tmp_path / "KEY").write_text("the key of the backups")
    write(tmp_path / "KEYS", **{"app": "a signing key", "a-slow-one": "another"})
    folder, place = tmp_path / "uploads", settings.Repository("b", str(tmp_path / "repository"))
    own = settings.Application((str(folder),), "app-of-a-test")
    records.write(tmp_path / "SETTINGS", settings.ResticSettings("a", 7, (place,), {"app": own}))
    repository.restic(place, "init")
    write(folder, old="1")
    assert back_up("app", [place], lock_wait=repository.SHORT_LOCK_WAIT) == {}
    write(folder, new="2")
    return folder
