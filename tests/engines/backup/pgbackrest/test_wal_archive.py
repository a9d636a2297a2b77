"""Listing the WAL in a repository of pgBackRest, with the real ssh and an SFTP server."""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from threading import Event

import pytest

from holdfast.config.options.storage import Sftp
from holdfast.engines.backup.pgbackrest.service.wal import (
    MAX_SEGMENT_NAME,
    find_unqueued_segments,
    history_status_files,
    list_segments,
)
from holdfast.engines.backup.pgbackrest.storage import storage_settings
from holdfast.host.errors import HostError
from tests.support.lab.storage import USER, sftp_storage

CHECKSUM = "a" * 40


@pytest.fixture
def silent() -> Event:
    return Event()


@pytest.fixture
def config(tmp_path: Path, silent: Event) -> Iterator[Path]:
    with sftp_storage("127.0.0.1", tmp_path / "storage", tmp_path, silent) as text:
        server = re.findall('"(.*)"', text)[0]
        place = Sftp(server=server, user=USER, path="/backups", key="key", known_hosts="hosts")
        (tmp_path / "storage.key").chmod(0o600)
        (tmp_path / "storage.hosts").rename(tmp_path / "storage.known_hosts")
        options = storage_settings(place, "shop", "", f"{tmp_path}/storage.")
        path = tmp_path / "pgbackrest.conf"
        path.write_text("[global]\n" + "".join(f"repo2-{name}={each}\n" for name, each in options.items()))
        yield path


def store(config: Path, archive_id: str, name: str, at: int = 1) -> None:
    path = config.parent / "storage/backups/shop/archive/postgres" / archive_id / name[:16] / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    os.utime(path, (0, at))


@pytest.mark.slow
def test_whole_segments_of_the_newest_database_are_listed_with_their_times(config: Path) -> None:
    assert list_segments(config, "postgres", 2) == {}
    # More than a server sends in one answer, in three folders.
    stored = {f"00000001{each // 2048:08X}{each % 2048:08X}": each for each in range(1900, 2200)}
    stored["000000020000000100000098"] = 2200
    for name, at in stored.items():
        store(config, "17-10", f"{name}-{CHECKSUM}.zst", at)
    other = "000000020000000100000099"
    store(config, "17-9", f"{other}-{CHECKSUM}.zst")
    for end in (f".partial-{CHECKSUM}.zst", ".00000028.backup", f"-{CHECKSUM}.zst.pgbackrest.tmp"):
        store(config, "17-10", other + end)
    assert list(list_segments(config, "postgres", 2).items()) == list(stored.items())
    assert list(list_segments(config, "postgres", 2, first_segment=list(stored)[-3])) == list(stored)[-3:]


def test_a_repository_needs_the_history_files_of_the_segments_that_are_left(tmp_path: Path) -> None:
    (tmp_path / "archive_status").mkdir()
    (tmp_path / "000000030000000000000027").touch()
    for timeline, text, status in ((2, "old", "done"), (3, "1", "done"), (4, "", "done"), (5, "1", "ready")):
        (tmp_path / f"{timeline:08X}.history").write_text(text)
        (tmp_path / f"archive_status/{timeline:08X}.history.{status}").touch()
    assert history_status_files(tmp_path) == [tmp_path / "archive_status/00000003.history.done"]


def test_a_complete_segment_without_a_status_file_is_checked_like_an_archived_one(tmp_path: Path) -> None:
    statuses = {
        "000000070000000000000025": ".done",
        "000000070000000000000026": "",
        "000000070000000000000027.partial": ".done",
        "000000070000000000000028": "",
        "000000080000000000000027": ".ready",
        "000000080000000000000028": "",
    }
    (tmp_path / "archive_status").mkdir()
    for name, status in statuses.items():
        (tmp_path / name).touch()
        if status:
            (tmp_path / f"archive_status/{name}{status}").touch()
    assert find_unqueued_segments(tmp_path) == ["000000070000000000000025", "000000070000000000000026"]


def test_the_segment_in_which_a_timeline_was_left_is_not_archived_again(tmp_path: Path) -> None:
    """Timeline 1 was left at the end of a segment, and timeline 2 in the middle of one. Segments have 2 MB."""
    positions = {1: (0x0F, 0x10), 2: (0x10, 0x13, 0x14, 0x15), 3: (0x14, 0x15)}
    (tmp_path / "archive_status").mkdir()
    for name in (f"{timeline:08X}{number:016X}" for timeline, numbers in positions.items() for number in numbers):
        (tmp_path / name).touch()
        os.truncate(tmp_path / name, 2**21)
        (tmp_path / f"archive_status/{name}.done").touch()
    (tmp_path / "00000003.history").write_text("1\t0/2000000\tno target\n\n2\t0/2802500\tno target\n")
    (tmp_path / "00000004.history").touch()
    found = [f"{name[7]}/{name[-2:]}" for name in find_unqueued_segments(tmp_path)]
    assert found == ["1/0F", "2/10", "2/13", "3/14", "3/15"]


def test_a_server_that_hangs_up_is_no_empty_archive(config: Path, silent: Event) -> None:
    silent.set()
    with pytest.raises(HostError, match="Connection"):
        list_segments(config, "postgres", 2, first_segment=MAX_SEGMENT_NAME)
