"""Forged, incomplete and outdated backups of files, with the real restic."""

import os
import shutil
import time
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.probes import Output
from holdfast.engines.backup.restic.inventory import read_inventory
from holdfast.engines.backup.restic.service import (
    backups,
    receipts,
    repository,
    restoring,
    retention,
    settings,
    streams,
)
from holdfast.engines.backup.restic.service.inventory import list_backups
from holdfast.engines.backup.restic.service.repository import SHORT_LOCK_WAIT, list_snapshots, restic
from holdfast.host import records
from holdfast.host.errors import HostError
from holdfast.host.restore_tests import FAILED_TEST
from tests.support.file_backups import WITH_RESTIC, read, write

pytestmark = [pytest.mark.slow, WITH_RESTIC]


@pytest.fixture
def place(uploads: Path, monkeypatch: pytest.MonkeyPatch) -> settings.Repository:
    """The repository, to which hosts of other applications can write. Each clean backup replaces all earlier ones."""
    config = settings.read_settings()
    application = replace(config.applications["app"], has_untrusted_writers=True)
    records.write(settings.SETTINGS, replace(config, retention_days=0, applications={"app": application}))
    monkeypatch.setattr(retention, "KEEP_ALL_S", 0)
    monkeypatch.setattr(restoring, "ROOT", uploads.parent)
    monkeypatch.setattr(restoring, "UNREACHABLE_TIMEOUT_S", 0)
    monkeypatch.setattr(restoring, "start_upkeep", lambda: None)
    return config.file_repositories[0]


def files_of_new_server(uploads: Path, may_be_empty: bool = False) -> dict[str, str]:
    write(uploads)
    restoring.restore_initial_files("app", may_be_empty)
    return read(uploads)


def test_a_forged_backup_is_not_restored_and_displaces_nothing(uploads: Path, place: settings.Repository) -> None:
    genuine_id = records.read(str, repository.parent_file(place, "app", "a"))
    restic(place, "backup", "--host=a", "--tag=app", str(uploads))
    forged_id = max(Path(place.location, "snapshots").iterdir(), key=os.path.getmtime).name
    copied_receipt = receipts.sign("app", genuine_id, is_complete=True) | {"receipt": forged_id}
    for tags in (copied_receipt, receipts.sign("a-slow-one", forged_id, is_complete=True)):
        backups.add_receipt(place, SHORT_LOCK_WAIT, tags)
    retention.expire(place)
    assert files_of_new_server(uploads) == {"old": "1"}
    assert backups.back_up("app", [place], lock_wait=SHORT_LOCK_WAIT) == {}
    assert f'"parent":"{genuine_id}"' in restic(place, "snapshots", "--json", "latest")
    retention.expire(place)
    assert len(list(Path(place.location, "snapshots").iterdir())) == 2, "the new backup and its receipt"


def test_an_unsigned_backup_is_restored_once_it_is_accepted(uploads: Path, place: settings.Repository) -> None:
    (backup,) = list_snapshots(place)
    restic(place, "forget", *backup.attachments)
    with pytest.raises(HostError, match=f"not signed.*touch {uploads.parent}/accept-{backup.id}"):
        files_of_new_server(uploads, may_be_empty=True)
    (uploads.parent / f"accept-{backup.id}").touch()
    assert files_of_new_server(uploads) == {"old": "1"}


def test_an_incomplete_backup_is_flagged_and_replaces_no_complete_one(
    uploads: Path, place: settings.Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(uploads, old="1", edited="before")
    assert backups.back_up("app", [place], lock_wait=SHORT_LOCK_WAIT) == {}
    write(uploads, old="unreadable", edited="after", new="2")
    (uploads / "old").chmod(0)
    with monkeypatch.context() as patch:
        patch.setattr(backups, "no_symlinks_wrapper", lambda _: ("setpriv", "--bounding-set=-all"))
        assert "uploads/old: permission denied" in backups.back_up("app", [place], lock_wait=SHORT_LOCK_WAIT)["b"]
    (listed,) = read_inventory(Output(0, records.to_json(list_backups())))
    assert receipts.INCOMPLETE in listed.newest_backup_problem
    retention.expire(place)
    assert files_of_new_server(uploads) == {"old": "1", "edited": "after", "new": "2"}


def test_a_new_server_waits_for_a_repository_that_may_be_newer(uploads: Path, place: settings.Repository) -> None:
    silent = settings.Repository("far", "rest:https://127.0.0.1:1/", address=("127.0.0.1", 1))
    records.write(settings.SETTINGS, replace(settings.read_settings(), file_repositories=(place, silent)))
    with pytest.raises(HostError, match="far does not answer"):
        files_of_new_server(uploads)
    assert files_of_new_server(uploads, may_be_empty=True) == {"old": "1"}


@pytest.mark.usefixtures("place")
def test_a_new_server_whose_clock_is_behind_gets_its_files(uploads: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "time", lambda: 1.0)
    assert files_of_new_server(uploads) == {"old": "1"}


def test_backups_go_on_into_a_repository_that_went_back_in_time(uploads: Path, place: settings.Repository) -> None:
    earlier = shutil.copytree(place.location, uploads.parent / "earlier")
    assert backups.back_up("app", [place], lock_wait=SHORT_LOCK_WAIT) == {}
    shutil.rmtree(place.location)
    earlier.rename(place.location)
    assert backups.back_up("app", [place], lock_wait=SHORT_LOCK_WAIT) == {}
    shutil.rmtree(repository.CACHE)
    assert files_of_new_server(uploads) == {"new": "2"}


def test_no_stream_expires_while_the_last_restore_test_has_failed(
    place: settings.Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = replace(place, holds_databases=True)
    monkeypatch.setattr(repository, "NAMED_KEY", str(repository.KEY))
    records.write(settings.SETTINGS, replace(settings.read_settings(), database_repositories=(store,)))
    for _ in range(3):
        streams.upload("b", "galera", streams.FULL, "all", (), ("echo",))
    *_, second, third = list_snapshots(store)
    for backup, passed, faults in ((second, "no", ["", FAILED_TEST, ""]), (third, "yes", [""])):
        streams.upload("b", "galera", "test", backup.id, (f"passed={passed}",), ("echo",))
        retention.expire(store)
        assert [stream.fault for stream in list_snapshots(store) if stream.database] == faults


def test_only_adopted_streams_among_the_files_are_restored_until_they_expire(place, monkeypatch, capfd, tmp_path):
    def store_among_files(name):
        source = ("--stdin-filename", name, "--stdin-from-command", "--", "echo", name)
        restic(place, "backup", "--tag=of=galera,what=full", *source)

    def listed():
        (listing,) = streams.list_streams("galera")
        assert not listing["error"]
        return listing["kept"]

    store = replace(place, location=f"{tmp_path}/databases", holds_databases=True, is_maintained_here=True)
    monkeypatch.setattr(repository, "NAMED_KEY", str(repository.KEY))
    monkeypatch.setattr(streams, "ADOPTED_FILE", tmp_path / "adopted")
    records.write(settings.SETTINGS, replace(settings.read_settings(), database_repositories=(store,)))
    store_among_files("early")
    assert listed() == []
    streams.adopt("b")
    store_among_files("forged")
    # A host that replaces this one runs the step again.
    streams.adopt("b")
    for each in (store, place):
        retention.expire(each)
    (early,) = listed()
    streams.download("b", early.id, early.name)
    assert capfd.readouterr().out == "early\n"

    streams.upload("b", "galera", streams.FULL, "new", (), ("echo",))
    assert [stream.name for stream in listed()] == ["early", "new"]
    retention.expire(place)
    assert [stream.name for stream in listed()] == ["new"]
    assert [snapshot.application for snapshot in list_snapshots(place)] == ["app"]


def test_a_stream_stays_in_its_layers_repository_and_its_command_sees_no_credentials(
    place: settings.Repository, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    monkeypatch.setattr(repository, "NAMED_KEY", f"{tmp_path}/{{}}.key")
    for name in ("databases", "databases-blog", "storage"):
        (tmp_path / f"{name}.key").write_text(f"key of {name}")
    first = replace(place, location=f"{tmp_path}/first", holds_databases=True)
    second = replace(
        first,
        location=f"{tmp_path}/second",
        layer="blog",
        secrets={"AWS_SECRET_ACCESS_KEY": f"{tmp_path}/storage.key"},
    )
    records.write(settings.SETTINGS, replace(settings.read_settings(), database_repositories=(first, second)))
    restic(second, "init")
    streams.upload("b", "galera", streams.FULL, "all", (), ("env",), "blog")
    (stream,) = list_snapshots(second)
    streams.download("b", stream.id, "all", layer="blog")
    environment = capfd.readouterr().out
    assert "PATH=" in environment
    assert "key of storage" not in environment
    assert streams.list_streams("galera")[0]["kept"] == []
    with pytest.raises(HostError, match="wrong password"):
        list_snapshots(replace(second, layer=""))
