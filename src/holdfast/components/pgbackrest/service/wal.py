"""The WAL in a repository: which segments are there, which are missing, and how the leader archives those again."""

import json
import re
import stat
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import pairwise
from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import Failed
from holdfast.host.waiting import FOREVER, polls

from . import sftp
from .engine import DATABASES, FOLDER, QUERY_TIMEOUT_S, SPOOL, leads, pgbackrest, settings

SEGMENT, LAST_SEGMENT = re.compile("[0-9A-F]{24}"), "F" * 24
# An archive is laid out as ARCHIVE_ID/WAL_FOLDER/STORED. Beside the segments lie labels of backups, partial segments,
# and files that are still being written.
ARCHIVE_ID, WAL_FOLDER = re.compile(r"[\d.]+-\d+"), re.compile("[0-9A-F]{16}")
STORED = re.compile(r"([0-9A-F]{24})-[0-9a-f]{40}(\.\w+)?")
PARALLEL_LISTINGS = 4
# `pgbackrest-push` leaves a file STANZA.NUMBER here for each repository that has missed WAL.
MISSED = SPOOL / "missed"
REFILL_INTERVAL_S = 10


def limit_archive(repository: Path, *, is_open: bool) -> None:
    """Let the archives in a local repository take WAL, or make them read-only: pgBackRest has no switch for that."""
    mode = 0o750 if is_open else 0o550
    # Backups expire meanwhile. The outer folder comes last: it tells whether all is done.
    with suppress(FileNotFoundError):
        for archive in repository.glob("archive/*/[0-9]*-*"):
            if stat.S_IMODE(archive.stat().st_mode) != mode:
                for folder in (*filter(Path.is_dir, archive.iterdir()), archive):
                    folder.chmod(mode)


def refill() -> None:
    """Give every repository the WAL that it has missed."""
    # A repository may be away for any length of time; `holdfast status` shows that meanwhile.
    for _ in polls(FOREVER, REFILL_INTERVAL_S):
        for mark in sorted(MISSED.iterdir()):
            try:
                archive_again(mark, mark.stem, int(mark.suffix[1:]))
            except Failed as error:
                print(f"{mark.name}: {error}", flush=True)
        if not any(MISSED.iterdir()):
            return


def archive_again(mark: Path, stanza: str, number: int) -> None:
    """Have the server archive again what a repository lacks. Raises Failed while that accepts nothing."""
    if not leads(stanza):
        # That is the leader's business now.
        mark.unlink()
        return
    wal = Path(settings(DATABASES)[stanza]["pg1-path"], "pg_wal").resolve()
    # Try one segment first: a repository that answers may still have a full disk.
    if first := missing(wal, stanza, number) or sorted(wal.glob("archive_status/*.ready")):
        path = FOLDER / f"push-{number}.conf"
        pgbackrest(path, stanza, "--no-archive-async", "archive-push", str(wal / first[0].stem))
    # Before the second look: what is archived from now on goes there, too.
    mark.unlink()
    for done in missing(wal, stanza, number):
        # The probe takes the file's time for how long the segment has waited.
        done.touch()
        files.move(done, done.with_suffix(".ready"))


def missing(wal: Path, stanza: str, number: int) -> list[Path]:
    """Return the status files of segments and history files that count as archived, but are not in a repository."""
    done = sorted(each for each in wal.glob("archive_status/*.done") if SEGMENT.fullmatch(each.stem))
    # Also when there are none: the repository must answer.
    there = segments(DATABASES, stanza, number, since=done[0].stem if done else LAST_SEGMENT)
    there |= list_folders(DATABASES, stanza, number, current_archive(DATABASES, stanza, number))
    return [each for each in (*histories(wal), *done) if each.stem not in there]


def histories(wal: Path) -> list[Path]:
    """Return the status files of the archived history files that lead through the segments in ``pg_wal``."""
    oldest = min((each.name[:8] for each in wal.iterdir() if SEGMENT.fullmatch(each.name)), default="")
    # An empty one only keeps its number from being used again.
    names = sorted(each.name for each in wal.glob("*.history") if each.name >= oldest and each.stat().st_size)
    return [status for name in names if (status := wal / f"archive_status/{name}.done").exists()]


def current_archive(path: Path, stanza: str, number: int) -> list[str]:
    """Return the one folder that has the WAL of a database in a repository, or none. Raises Failed."""
    names = filter(ARCHIVE_ID.fullmatch, list_folders(path, stanza, number, [f"archive/{stanza}"]))
    # A database that was recreated begins a folder of its own: 17-2 after 17-1.
    return [f"archive/{stanza}/{name}" for name in sorted(names, key=age_of)[-1:]]


def segments(path: Path, stanza: str, number: int, since: str = "") -> dict[str, float]:
    """Return the segments of a database in a repository, in their order, with the time when each arrived.

    ``since``: the first one of interest; folders of older ones are not read. Raises Failed.
    """
    read = partial(list_folders, path, stanza, number)
    folders = [
        f"{archive}/{name}"
        for archive in current_archive(path, stanza, number)
        for name in read([archive])
        if WAL_FOLDER.fullmatch(name) and name >= since[:16]
    ]
    found = {stored[1]: at for name, at in read(folders).items() if (stored := STORED.fullmatch(name))}
    return {name: found[name] for name in sorted(found) if name >= since}


def list_folders(path: Path, stanza: str, number: int, folders: Sequence[str]) -> dict[str, float]:
    """Return the names in folders of a repository, each with when it was written. Raises Failed.

    Each folder has a timeout of its own: an archive grows with the retention, a folder to 4 GB of WAL only.
    """

    def read(folder: str) -> dict[str, float]:
        answer = json.loads(pgbackrest(path, stanza, f"--repo={number}", "--output=json", "repo-ls", folder))
        return {name: float(each.get("time", 0)) for name, each in answer.items()}

    options, prefix = settings(path)["global"], f"repo{number}-"
    if folders and options.get(f"{prefix}type") == "sftp":
        own = {name.removeprefix(prefix): each for name, each in options.items() if name.startswith(prefix)}
        return sftp.list_folders(own, folders, QUERY_TIMEOUT_S * len(folders))
    with ThreadPoolExecutor(PARALLEL_LISTINGS) as pool:
        return {name: at for found in pool.map(read, folders) for name, at in found.items()}


def age_of(folder: str) -> tuple[int, ...]:
    """Return what folders of WAL are sorted by."""
    return tuple(int(part) for part in folder.split("-") if part.isdigit())


def gaps(names: Iterable[str]) -> list[tuple[str, str]]:
    """Return the segments between which others are missing: the last one before each gap, and the first after it."""
    return [(one, other) for one, other in pairwise(sorted(names)) if not follows(one, other)]


def follows(one: str, other: str) -> bool:
    """Tell whether nothing is missing between two segments. A new timeline begins anywhere on the one before."""
    timeline, log, segment = parts(one)
    new, *position = parts(other)
    after = [[log, segment + 1]]
    # How many segments a logical WAL file has depends on their size, and is a power of two.
    if segment > 2 and segment & (segment + 1) == 0:
        after.append([log + 1, 0])
    return position in after or (new != timeline and position <= max(after))


def parts(name: str) -> tuple[int, int, int]:
    """Return the timeline, the logical file and the number that a segment's name consists of."""
    return int(name[:8], 16), int(name[8:16], 16), int(name[16:], 16)
