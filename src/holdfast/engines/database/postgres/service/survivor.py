"""Let the last remaining member continue alone: postgres-tool survivor FACTS assess|detach

assess  prints how recent this member's data is, and whether the WAL archive is ahead of it
detach  replays newer WAL from the archive, and begins a new timeline

Both commands work directly on the data files, because Patroni does not start the server after a boot without a
quorum.
"""

import re
import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from holdfast.common.stored_keys import stored_keys
from holdfast.host import commands, files, records
from holdfast.host.counters import MARGIN_TEXT
from holdfast.host.errors import HostError

from .counters import RunSql, advance_all
from .facts import MemberFacts, read_facts
from .postmaster import remove_stale_pid_file
from .recovery import FETCH_TIMEOUT_S, Recovery
from .sessions import SUPERUSER
from .wal import SEGMENT, ControlData, dump_wal, is_written, read_control

COMMIT = re.compile(r"^rmgr: Transaction .*? desc: COMMIT (\S+ \S+ UTC)", re.MULTILINE)


@stored_keys(repository_errors="silent")
@dataclass(frozen=True, slots=True)
class ArchiveEnd:
    """The end of the WAL archive.

    - ``segment``: the newest segment in the repositories that answer; "" for none.
    - ``restore_command``: the command that fetches a segment from them.
    - ``repository_errors``: "LOCATION: ERROR" for each repository that does not answer.
    """

    segment: str = ""
    restore_command: str = "false"
    repository_errors: tuple[str, ...] = ()


def read_archive_end(facts: MemberFacts) -> ArchiveEnd:
    """Query the repositories for the end of the archive. Raises HostError."""
    if not facts.archive_program:
        return ArchiveEnd()
    archive_end_json = commands.output((facts.archive_program, "archive-end", facts.data), FETCH_TIMEOUT_S)
    return records.parse(ArchiveEnd, archive_end_json)


def list_written_segments(facts: MemberFacts) -> list[Path]:
    """Return the WAL segments, newest first, without recycled files that have not been written to yet.

    Raises HostError if there is none.
    """
    paths = Path(facts.data, "pg_wal").iterdir()
    segments = [path for path in paths if SEGMENT.fullmatch(path.name) and is_written(path, facts)]
    if not segments:
        raise HostError(f"{facts.data} has no WAL")
    return sorted(segments, reverse=True)


def find_last_commit_time(facts: MemberFacts, segments: list[Path]) -> str:
    """Return the time of the last commit in ``segments`` (newest first); "" if they have none."""
    for segment in segments:
        if times := COMMIT.findall(dump_wal(facts, segment, "--rmgr=Transaction")):
            return str(times[-1])
    return ""


def require_complete_copy(facts: MemberFacts) -> ControlData:
    """Return the contents of pg_control. Raises HostError if the data is incomplete, and must not be started."""
    markers = (Path(facts.data, "backup_label"), Path(f"{facts.data}.rewinding"), Path(facts.bootstrap_marker))
    if not (control := read_control(facts)) or any(path.exists() for path in markers):
        raise HostError(f"{facts.data} is incomplete: it was being copied, rewound or restored")
    return control


def assess(facts: MemberFacts) -> None:
    """Print how recent this member's data and the archive are. Raises HostError if the data is incomplete."""
    control = require_complete_copy(facts)
    segments, archive = list_written_segments(facts), read_archive_end(facts)
    last_commit_time = find_last_commit_time(facts, segments) or f"{control.checkpoint_time} UTC"
    print(f"{facts.name} has the commits up to {last_commit_time}; any later ones may be lost")
    print(f"so that no id is given twice, each counter skips {MARGIN_TEXT}")
    if facts.corrupt_marker.exists():
        print("THIS COPY HAS DAMAGED PAGES: restore a backup afterwards")
    print(compare_with_archive(segments[0].name, archive.segment))
    for location_and_error in archive.repository_errors:
        print(f"this copy could not be compared with the repository on {location_and_error}")


def compare_with_archive(local_segment: str, archived_segment: str) -> str:
    """Describe how the newest local segment compares with the newest archived one, and the consequence."""
    if not archived_segment:
        return "there is no archived WAL to compare with"
    if archived_segment < local_segment:
        return "the archive has nothing newer"
    # The first eight digits of a segment's name are its timeline.
    if archived_segment[:8] == local_segment[:8]:
        return (
            f"the archive may have more WAL (it ends at {archived_segment}, this copy at {local_segment}): "
            "that WAL is replayed first"
        )
    return (
        f"THE ARCHIVE IS AHEAD: another member became the leader later (the archive ends at {archived_segment}, "
        f"this copy at {local_segment}). The newer WAL is replayed if this copy can follow its timeline; otherwise "
        "that WAL stays in the backups, where holdfast restore can reach it"
    )


def detach(facts: MemberFacts) -> None:
    """Replay the archive's newer WAL, and begin a timeline that is not in the archive yet. Raises HostError."""
    data, archive = Path(facts.data), read_archive_end(facts)
    remove_stale_pid_file(data)
    newest_segment = list_written_segments(facts)[0]
    own_timeline = str(int(newest_segment.name[:8], 16))
    # Only a former replica may try the latest timeline. Its control file records the LSN up to which changes have
    # reached its data files, so the server rejects a timeline that forked before that LSN. A former primary has no
    # such protection.
    was_primary = require_complete_copy(facts).was_primary
    timelines = (own_timeline,) if was_primary else ("latest", own_timeline)
    files.replace(data / "recovery.signal", "", 0o600)
    files.remove(data / "standby.signal")
    with TemporaryDirectory() as private_dir:
        parameters = {"restore_command": archive.restore_command}
        advance = partial(advance_counters, facts)
        Recovery(facts.bin_dir, data, Path(private_dir), facts.archive_program, parameters, advance).promote(
            timelines
        )


def advance_counters(facts: MemberFacts, run_sql: RunSql) -> None:
    """Advance the sequences by the margin, and print the time of the last commit before that. Raises HostError."""
    last_commit_time = find_last_commit_time(facts, list_written_segments(facts))
    advance_all(run_sql, {})
    if last_commit_time:
        print(f"the database continues from its last commit, made at {last_commit_time}")


if __name__ == "__main__":
    try:
        commands.become_user(SUPERUSER)
        action = {"assess": assess, "detach": detach}[sys.argv[2]]
        action(read_facts(sys.argv[1]))
    except (HostError, OSError) as error:
        sys.exit(str(error))
