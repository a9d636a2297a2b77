"""A host with many applications neither stalls an apply nor overloads itself."""

import threading
import time
from pathlib import Path

import pytest

from holdfast.engines.backup.restic.service import progress, repository, restoring, settings
from holdfast.host import records


def test_backups_begin_only_when_all_new_applications_are_set_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(settings, "SETTINGS", tmp_path / "settings")
    monkeypatch.setattr(progress, "RESTORE_STATUS_FOLDER", tmp_path / "status")
    applications = {name: settings.Application((str(tmp_path / name),), name) for name in ("shop", "blog", "wiki")}
    records.write(settings.SETTINGS, settings.ResticSettings("a", 7, (), applications))
    events = []
    monkeypatch.setattr(restoring, "start_upkeep", lambda: events.append("backups"))
    for name in applications:
        events.append(name)
        restoring.restore_initial_files(name, may_be_empty=False)
    assert events == ["shop", "blog", "wiki", "backups"]


def test_only_a_few_repositories_are_opened_at_once(monkeypatch: pytest.MonkeyPatch):
    threads = set()
    monkeypatch.setattr(
        repository, "list_snapshots", lambda _: threads.add(threading.get_ident()) or time.sleep(0.02)
    )
    repositories = [settings.Repository("b", f"/repository/{number}") for number in range(40)]
    assert [listing.repository for listing in repository.list_repositories(repositories)] == repositories
    assert 1 < len(threads) <= repository.MAX_PARALLEL_QUERIES
