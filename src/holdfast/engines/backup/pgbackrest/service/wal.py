"""List the WAL segments in a repository, find the missing ones, and have the leader archive them again."""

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
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls

from . import sftp
from .engine import (
    CONFIG_FOLDER,
    DATABASE_CONFIG,
    QUERY_TIMEOUT_S,
    SPOOL,
    is_leader,
    pgbackrest,
    read_config,
    repository_options,
)

# A segment's name has three parts of 8 hexadecimal digits: the timeline, the logical file, and the segment number.
SEGMENT = re.compile("[0-9A-F]{24}")
MAX_SEGMENT_NAME = "F" * 24
# The path of a segment in an archive is ARCHIVE_ID/SEGMENT_FOLDER/STORED_SEGMENT. The same folders also hold backup
# labels, partial segments, and files that are still being written.
ARCHIVE_ID, SEGMENT_FOLDER = re.compile(r"[\d.]+-\d+"), re.compile("[0-9A-F]{16}")
STORED_SEGMENT = re.compile(r"([0-9A-F]{24})-[0-9a-f]{40}(\.\w+)?")
# A line of a timeline's history file: an ancestor timeline, and the LSN at which that ancestor was left.
FORK_LINE = re.compile(r"^(\d+)\t([0-9A-F]+/[0-9A-F]+)", re.MULTILINE)
PARALLEL_LISTINGS = 4
# `pgbackrest-push` leaves a marker file STANZA.REPO_NUMBER here for each repository that has missed WAL.
MISSED_FOLDER = SPOOL / "missed"
REFILL_INTERVAL_S = 10


def set_archive_writable(repository: Path, *, is_writable: bool) -> None:
    """Make the WAL archives of a local repository writable or read-only. pgBackRest has no option for that."""
    mode = 0o750 if is_writable else 0o550
    # Folders may vanish as backups expire. An archive's top folder is changed after its subfolders, so an archive
    # whose top folder already has the right mode can be skipped.
    with suppress(FileNotFoundError):
        for archive in repository.glob("archive/*/[0-9]*-*"):
            if stat.S_IMODE(archive.stat().st_mode) != mode:
                for folder in (*filter(Path.is_dir, archive.iterdir()), archive):
                    folder.chmod(mode)


def refill_repositories() -> None:
    """Resend missed WAL until every repository has caught up."""
    # A repository may be unreachable for any length of time; `holdfast status` reports that meanwhile.
    for _ in polls(FOREVER, REFILL_INTERVAL_S):
        for marker in sorted(MISSED_FOLDER.iterdir()):
            try:
                archive_again(marker, stanza=marker.stem, repo_number=int(marker.suffix.removeprefix(".")))
            except HostError as error:
                print(f"{marker.name}: {error}", flush=True)
        if not any(MISSED_FOLDER.iterdir()):
            return


def archive_again(marker: Path, stanza: str, repo_number: int) -> None:
    """Queue the WAL that a repository lacks for archiving again, and remove its ``marker`` in `MISSED_FOLDER`.

    Raises HostError while the repository rejects WAL.
    """
    if not is_leader(stanza):
        # Only the leader archives.
        marker.unlink()
        return
    wal_folder = Path(read_config(DATABASE_CONFIG)[stanza]["pg1-path"], "pg_wal").resolve()
    # Push one file as a test first, because a repository that answers may still have a full disk.
    missing_files = find_missing_wal(wal_folder, stanza, repo_number)
    if pending_files := missing_files or sorted(wal_folder.glob("archive_status/*.ready")):
        config_path = CONFIG_FOLDER / f"push-{repo_number}.conf"
        pgbackrest(config_path, stanza, "--no-archive-async", "archive-push", str(wal_folder / pending_files[0].stem))
    # Remove the marker before listing again, so that WAL archived from now on also goes to this repository.
    marker.unlink()
    for status_file in find_missing_wal(wal_folder, stanza, repo_number):
        # The probe uses the status file's mtime to tell how long the segment has been waiting.
        status_file.touch()
        files.move(status_file, status_file.with_suffix(".ready"))


def find_missing_wal(wal_folder: Path, stanza: str, repo_number: int) -> list[Path]:
    """Find the WAL files that a repository lacks, and that are not queued for archiving.

    Returns the path of each file's status file, archive_status/NAME.done, whether or not that exists.
    """
    done_files = [wal_folder / f"archive_status/{name}.done" for name in find_unqueued_segments(wal_folder)]
    # Query the repository even if there are no ".done" files, to verify that it answers.
    first_segment = done_files[0].stem if done_files else MAX_SEGMENT_NAME
    stored_names = list_segments(DATABASE_CONFIG, stanza, repo_number, first_segment)
    # History files lie directly in the archive's folder.
    archive_folders = current_archive(DATABASE_CONFIG, stanza, repo_number)
    stored_names |= list_folders(DATABASE_CONFIG, stanza, repo_number, archive_folders)
    return [path for path in (*history_status_files(wal_folder), *done_files) if path.stem not in stored_names]


def find_unqueued_segments(wal_folder: Path) -> list[str]:
    """Return the names of the complete segments that the server does not intend to archive, in WAL order.

    These are the segments with a ".done" status file, and the segments without any status file. A status file can be
    lost in a power cut, because PostgreSQL does not flush it. The server recreates the file only much later, when it
    is about to remove the segment.
    """
    statuses = {path.stem: path.suffix for path in wal_folder.glob("archive_status/*")}
    # Segments after a timeline's last status file are still being written, or are preallocated.
    last_by_timeline = {name[:8]: name for name in sorted(statuses) if SEGMENT.match(name)}
    segments = sorted(path.name for path in wal_folder.iterdir() if SEGMENT.fullmatch(path.name))
    segments = [
        name for name in segments if name <= last_by_timeline.get(name[:8], "") and statuses.get(name) != ".ready"
    ]
    return _without_forked_segments(wal_folder, segments)


def _without_forked_segments(wal_folder: Path, segments: Iterable[str]) -> list[str]:
    """Leave out the segments of former timelines that reach past the point at which the next timeline began.

    Such a segment may differ between servers. A repository rejects a second version, and the archiver would retry it
    for ever. No restore needs it, because the next timeline's first segment repeats its valid part.
    """
    histories = [path for path in sorted(wal_folder.glob("*.history")) if path.stat().st_size]
    fork_lsns = dict(FORK_LINE.findall(histories[-1].read_text(errors="replace"))) if histories else {}

    def is_whole(name: str) -> bool:
        timeline, logical_file, segment = parse_segment_name(name)
        if not (fork_lsn := fork_lsns.get(str(timeline))):
            return True
        # The server removes old segments at any time.
        with suppress(FileNotFoundError):
            return [logical_file, (segment + 1) * (wal_folder / name).stat().st_size] <= parse_lsn(fork_lsn)
        return False

    return list(filter(is_whole, segments))


def history_status_files(wal_folder: Path) -> list[Path]:
    """Return the ".done" status files of the timeline history files.

    Timelines that are older than the oldest segment in ``wal_folder`` are left out.
    """
    timelines = (path.name[:8] for path in wal_folder.iterdir() if SEGMENT.fullmatch(path.name))
    oldest_timeline = min(timelines, default="")
    # Empty history files are skipped. A restore creates them only to keep their timeline numbers from being reused.
    names = sorted(
        path.name for path in wal_folder.glob("*.history") if path.name >= oldest_timeline and path.stat().st_size
    )
    return [status for name in names if (status := wal_folder / f"archive_status/{name}.done").exists()]


def current_archive(config_path: Path, stanza: str, repo_number: int) -> list[str]:
    """Return a list with the folder of a database's current WAL archive; [] if there is none. Raises HostError."""
    names = filter(ARCHIVE_ID.fullmatch, list_folders(config_path, stanza, repo_number, [f"archive/{stanza}"]))
    # A database that is recreated gets a new folder, such as 17-2 after 17-1. The last folder is the current one.
    return [f"archive/{stanza}/{name}" for name in sorted(names, key=archive_sort_key)[-1:]]


def list_segments(config_path: Path, stanza: str, repo_number: int, first_segment: str = "") -> dict[str, float]:
    """Return the arrival time of each segment in a repository, by name and in WAL order.

    Segments before ``first_segment`` are left out, and their folders are not read. Raises HostError.
    """
    list_in_repository = partial(list_folders, config_path, stanza, repo_number)
    folders = [
        f"{archive}/{name}"
        for archive in current_archive(config_path, stanza, repo_number)
        for name in list_in_repository([archive])
        if SEGMENT_FOLDER.fullmatch(name) and name >= first_segment[:16]
    ]
    arrival_times = {
        match[1]: written_at
        for name, written_at in list_in_repository(folders).items()
        if (match := STORED_SEGMENT.fullmatch(name))
    }
    return {name: arrival_times[name] for name in sorted(arrival_times) if name >= first_segment}


def list_folders(config_path: Path, stanza: str, repo_number: int, folders: Sequence[str]) -> dict[str, float]:
    """Return the modification time of every entry in a repository's ``folders``, by name. Raises HostError.

    The timeout applies to each folder separately, because a folder holds at most 4 GB of WAL, whereas the whole
    archive grows with the retention.
    """

    def list_folder(folder: str) -> dict[str, float]:
        listing_json = pgbackrest(config_path, stanza, f"--repo={repo_number}", "--output=json", "repo-ls", folder)
        return {name: float(entry.get("time", 0)) for name, entry in json.loads(listing_json).items()}

    options = repository_options(config_path, repo_number)
    if folders and options.get("type") == "sftp":
        return sftp.list_folders(options, folders, QUERY_TIMEOUT_S * len(folders))
    with ThreadPoolExecutor(PARALLEL_LISTINGS) as pool:
        listings = pool.map(list_folder, folders)
        return {name: written_at for listing in listings for name, written_at in listing.items()}


def archive_sort_key(folder: str) -> tuple[int, ...]:
    """Return the key that sorts archive folders from oldest to newest."""
    return tuple(int(part) for part in folder.split("-") if part.isdigit())


def find_gaps(names: Iterable[str]) -> list[tuple[str, str]]:
    """Return the gaps in a set of segments, each as the last segment before it and the first after it."""
    return [pair for pair in pairwise(sorted(names)) if not are_contiguous(*pair)]


def are_contiguous(earlier_segment: str, later_segment: str) -> bool:
    """Return whether two segments have no gap between them.

    If the later segment is on a new timeline, it may also have an earlier position, because a timeline can fork
    from any point of its parent.
    """
    timeline, logical_file, segment = parse_segment_name(earlier_segment)
    later_timeline, *later_position = parse_segment_name(later_segment)
    successors = [[logical_file, segment + 1]]
    # The number of segments in a logical WAL file depends on their size, but is always a power of two. So a segment
    # may be the last one of its file if its number plus one is a power of two.
    if segment > 2 and (segment + 1).bit_count() == 1:
        successors.append([logical_file + 1, 0])
    return later_position in successors or (later_timeline != timeline and later_position <= max(successors))


def parse_segment_name(name: str) -> tuple[int, int, int]:
    """Split a segment's name into timeline, logical file and segment number."""
    return int(name[:8], 16), int(name[8:16], 16), int(name[16:], 16)


def parse_lsn(lsn: str) -> list[int]:
    """Parse an LSN into a comparable value."""
    return [int(half, 16) for half in lsn.split("/")]
