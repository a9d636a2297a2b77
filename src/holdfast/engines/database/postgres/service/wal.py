"""Inspect a server's WAL, control file and startup process.

No SQL session is used, so the database's clients cannot influence the results.
"""

import re
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from holdfast.host.errors import HostError

from .facts import MemberFacts
from .postmaster import PID_LINE, list_children, read_pid_file_number
from .sessions import run

C_LOCALE_ENV = {"LC_ALL": "C", "TZ": "UTC"}
CONTROL_FILE_BYTES = 8192
SEGMENT = re.compile("[0-9A-F]{24}")
# The process title of the startup process, which replays WAL. During a conflict with a query, the title ends in
# "waiting", which this pattern does not match.
STARTUP_TITLE = re.compile(r"postgres: \S+: startup (?:recovering|waiting for) [0-9A-F]{8}([0-9A-F]{16})")


@dataclass(frozen=True, slots=True)
class ControlData:
    """Some fields of pg_control.

    - ``timeline``: the timeline of the last checkpoint.
    - ``was_primary``: the server last ran as a primary, not in recovery.
    """

    system_id: str
    timeline: int
    checkpoint_lsn: int
    was_primary: bool
    checkpoint_time: str = ""


def parse_lsn(text: str) -> int:
    """Return an LSN such as ``0/5A0000D8`` as a number. Raises ValueError."""
    high, low = text.split("/")
    return (int(high, 16) << 32) + int(low, 16)


def format_lsn(lsn: int) -> str:
    """Return an LSN as PostgreSQL writes it."""
    return f"{lsn >> 32:X}/{lsn % 2**32:X}"


def read_control(facts: MemberFacts) -> ControlData | None:
    """Return the control file; None if it is missing or damaged. Raises HostError or OSError if reading fails."""
    path = Path(facts.data, "global/pg_control")
    if not path.exists() or path.stat().st_size < CONTROL_FILE_BYTES:
        return None
    result = run(f"{facts.bin_dir}/pg_controldata", facts.data, env=C_LOCALE_ENV)
    if "CRC checksum does not match" in result.stdout + result.stderr:
        return None
    fields = dict(re.findall(r"^(.+?): *(.*)$", result.stdout_or_raise(), re.MULTILINE))
    return ControlData(
        system_id=fields["Database system identifier"],
        timeline=int(fields["Latest checkpoint's TimeLineID"]),
        checkpoint_lsn=parse_lsn(fields["Latest checkpoint location"]),
        was_primary=fields["Database cluster state"] not in ("in archive recovery", "shut down in recovery"),
        checkpoint_time=fields["Time of latest checkpoint"],
    )


def segment_start_lsn(segment: str, facts: MemberFacts) -> int:
    """Return the LSN at which a WAL segment begins."""
    return (int(segment[8:16], 16) << 32) + int(segment[16:], 16) * facts.segment_mb * 2**20


def is_written(segment: Path, facts: MemberFacts) -> bool:
    """Return whether WAL was written to a segment file under its current name. Raises OSError.

    PostgreSQL recycles old segment files by renaming them. Until such a file is overwritten, its header still has
    the old LSN in bytes 8 to 15 (``xlp_pageaddr``).
    """
    with segment.open("rb") as file:
        return file.read(16)[8:] == segment_start_lsn(segment.name, facts).to_bytes(8, sys.byteorder)


def find_segments(facts: MemberFacts, lsn: int, timeline_pattern: str = "????????") -> list[Path]:
    """Return the written segment files that contain an LSN, by default those of all timelines. Raises OSError."""
    # A segment's name consists of its timeline, the number of its 4 GB block of WAL, and its number in that block.
    block, offset = divmod(lsn, 2**32)
    pattern = f"{timeline_pattern}{block:08X}{offset // (facts.segment_mb * 2**20):08X}"
    return [path for path in Path(facts.data, "pg_wal").glob(pattern) if is_written(path, facts)]


def dump_wal(facts: MemberFacts, segment: Path, *options: str) -> str:
    """Run pg_waldump, and return the records and errors that it prints. Raises HostError if it is aborted."""
    result = run(f"{facts.bin_dir}/pg_waldump", *options, segment, env=C_LOCALE_ENV)
    if result.exit_code not in (0, 1):
        raise HostError(result.failure)
    return result.stdout + result.stderr


def ends_before(facts: MemberFacts, control: ControlData, lsn: int) -> bool:
    """Return whether a stopped member's WAL ends before an LSN. Raises HostError, OSError."""
    if control.checkpoint_lsn >= lsn:
        return False
    # pg_waldump reports an error if a segment's records end before the LSN.
    options = ("--quiet", f"--end={format_lsn(lsn)}")
    return all("error in WAL record" in dump_wal(facts, path, *options) for path in find_segments(facts, lsn - 1))


def has_checkpoint(facts: MemberFacts, control: ControlData) -> bool:
    """Return whether pg_wal has the checkpoint that recovery starts from, and its redo point. Raises HostError."""
    lsn, label = control.checkpoint_lsn, Path(facts.data, "backup_label")
    if label.exists():
        if not (location := re.search(r"CHECKPOINT LOCATION: (\w+/\w+)\n", label.read_text(errors="replace"))):
            return False
        lsn = parse_lsn(location[1])
    for path in find_segments(facts, lsn):
        record = dump_wal(facts, path, "--limit=1", f"--start={format_lsn(lsn)}")
        checkpoint = re.search(r"lsn: (?P<lsn>\S+), .* CHECKPOINT_\w+ redo (?P<redo>\S+);", record)
        if checkpoint and parse_lsn(checkpoint["lsn"]) == lsn:
            return bool(find_segments(facts, parse_lsn(checkpoint["redo"])))
    return False


def find_awaited_segment(data: Path) -> str:
    """Return the name of the segment in which replay waits for more WAL, without the timeline.

    Returns "" if the startup process is busy, is fetching a file from the archive, or does not exist.
    """
    with suppress(OSError, ValueError, IndexError):
        for pid in list_children(read_pid_file_number(data, PID_LINE)):
            title = Path(f"/proc/{pid}/cmdline").read_text(errors="replace").strip("\0 ")
            if match := STARTUP_TITLE.fullmatch(title):
                is_asleep = "State:\tS" in Path(f"/proc/{pid}/status").read_text()
                return match[1] if is_asleep and not list_children(pid) else ""
    return ""
