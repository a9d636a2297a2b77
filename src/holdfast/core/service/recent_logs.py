"""Summarize a server's logs around the *onset*, the time at which requests began to fail or slow down.

Lines that differ only in their values are grouped into one *template*. The lines before the onset are the *baseline*,
which shows how common a template usually is. The amount that is read and returned is limited.
"""

import json
import os
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from itertools import islice
from pathlib import Path
from subprocess import PIPE
from typing import NamedTuple

from holdfast.core.contract.hooks.log_templates import group_lines
from holdfast.core.service.protocol import Data
from holdfast.host import commands, files
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER

MAX_LINES, MAX_BYTES = 1500, 4 * 2**20
MAX_FILES, FILE_TAIL_BYTES = 20, 128 * 1024
MAX_TEMPLATES = 100
# The search for log files may lead into a shared folder with thousands of uploads, which is slow to list.
MAX_FOLDERS, MAX_ENTRIES = 30, 300
# How far the baseline reaches back from the onset.
BASELINE_S = 6 * 3600
# The syslog level that is assumed for a line without one.
INFO_LEVEL = 6
# The sources that log logins. They are ignored, because the diagnosis itself logs in.
_LOGIN_SOURCE = re.compile(r"ssh|sudo|session-|user[@-]|systemd-logind|holdfast$")
_FILE_TIME_FORMATS = (
    (re.compile(r"\d{4}[-/]\d\d[-/]\d\d[T ]\d\d:\d\d:\d\d"), "%Y %m %d %H %M %S"),
    (re.compile(r"\d\d-[A-Z][a-z]{2}-\d{4} \d\d:\d\d:\d\d"), "%d %b %Y %H %M %S"),
)


class Line(NamedTuple):
    """A log line. ``source`` is the unit or file that it comes from, and ``level`` its syslog level."""

    time_s: float
    source: str
    level: int
    text: str


def survey_journal(now_s: float, onset_age_s: float) -> Data:
    """Return the templates of the journal since ``onset_age_s`` ago; see `summarize`."""
    onset_s = now_s - onset_age_s
    since_onset = f"--since=@{onset_s:.6f}"
    before_onset = (f"--since=@{onset_s - BASELINE_S:.6f}", f"--until=@{onset_s:.6f}")
    recent, baseline = _read_journal("--reverse", since_onset), _read_journal("--reverse", *before_onset)
    if recent and recent[-1].time_s > onset_s + 5:
        # Reading backward may have hit the limit before it reached the onset, so also read forward from there.
        recent += _read_journal(since_onset)
        busiest_source, count = Counter(line.source for line in recent).most_common(1)[0]
        if count > MAX_LINES / 2:
            # One source floods the journal. Read again without it, so that the other units are not crowded out.
            units = commands.run(("journalctl", "--field=_SYSTEMD_UNIT"), FOREVER).stdout.split()
            other_units = [
                f"_SYSTEMD_UNIT={unit}" for unit in units if unit != busiest_source and not _LOGIN_SOURCE.match(unit)
            ]
            recent += _read_journal("--reverse", since_onset, *other_units)
            baseline += _read_journal("--reverse", *before_onset, *other_units)
    baseline_s = onset_s - min(line.time_s for line in baseline) if baseline else BASELINE_S
    return summarize(list({*recent, *baseline}), now_s, onset_s, baseline_s)


def survey_files(patterns: Sequence[str], now_s: float, onset_age_s: float) -> Data:
    """Return the templates of the log files that were written since ``onset_age_s`` ago; see `summarize`."""
    onset_s, lines = now_s - onset_age_s, list[Line]()
    paths = sorted({path for pattern in patterns for path in _expand(pattern)})
    written_paths = []
    for path in paths:
        with suppress(OSError):
            if os.lstat(path).st_mtime >= onset_s:
                written_paths.append(path)
    for path in written_paths[:MAX_FILES]:
        with suppress(OSError, HostError):
            lines += _read_file_tail(path)
    return summarize(lines, now_s, onset_s, BASELINE_S)


def _expand(pattern: str) -> list[str]:
    """Return the paths that match a shell pattern, skipping symbolic links.

    If more than `MAX_FOLDERS` folders match, those with "log" in their path are preferred.
    """
    root = pattern.partition("*")[0].rpartition("/")[0]
    paths = [root]
    *folder_patterns, file_pattern = pattern.removeprefix(f"{root}/").split("/")
    for folder_pattern in folder_patterns:
        folders = [entry.path for entry in _list_matches(paths, folder_pattern) if entry.is_dir()]
        paths = sorted(folders, key=lambda path: "log" not in path)[:MAX_FOLDERS]
    return [entry.path for entry in _list_matches(paths, file_pattern)]


def _list_matches(folders: Sequence[str], pattern: str) -> Iterator[os.DirEntry[str]]:
    for folder in folders:
        with suppress(OSError), os.scandir(folder) as entries:
            for entry in islice(entries, MAX_ENTRIES):
                if fnmatchcase(entry.name, pattern) and not entry.is_symlink():
                    yield entry


def summarize(lines: Sequence[Line], now_s: float, onset_s: float, baseline_s: float) -> Data:
    """Return the ``templates`` that occur since the onset, the most severe ones first. Ages count from ``now_s``.

    The argument ``baseline_s`` is how far ``lines`` reach back before the onset. Each template has:
    - ``count``, ``first_age_s``, ``last_age_s``: the number of its lines since the onset, and the ages of the first
      and last of them.
    - ``moment_count``: the number of different seconds in which those lines were logged.
    - ``earlier_rate``: its lines per second before the onset.
    - ``pause_s``: the time between its last line before the onset and its first line after it.
    """
    summaries = []
    oldest_s = {source: time_s for time_s, source, _, _ in sorted(lines, reverse=True)}
    for template in group_lines(lines):
        # The times are sorted with the newest first.
        recent = [time_s for time_s in template.times_s if time_s >= onset_s]
        earlier = template.times_s[len(recent) :]
        if recent:
            summary: Data = {"source": template.source, "message": template.message, "severity": template.severity}
            summary |= {"count": len(recent), "first_age_s": now_s - recent[-1], "last_age_s": now_s - recent[0]}
            summary |= {"baseline_s": baseline_s, "moment_count": len({round(time_s) for time_s in recent})}
            summary["earlier_rate"] = len(earlier) / max(onset_s - oldest_s[template.source], 60)
            summaries.append(summary | {"pause_s": recent[-1] - earlier[0] if earlier else None})
    summaries.sort(key=lambda summary: (-summary["severity"], -summary["count"]))
    return {"templates": summaries[:MAX_TEMPLATES]}


def _read_journal(*arguments: str) -> list[Line]:
    """Return the first entries that journalctl prints, up to the limits."""
    fields = "--output-fields=MESSAGE,PRIORITY,_SYSTEMD_UNIT,UNIT,SYSLOG_IDENTIFIER,_PID"
    lines, remaining_bytes = list[Line](), MAX_BYTES
    with commands.spawn(("journalctl", "-qa", "-o", "json", fields, *arguments), FOREVER, stdout=PIPE) as process:
        for text in islice(process.stdout or (), MAX_LINES):
            with suppress(ValueError, TypeError, KeyError):
                lines.append(_parse_entry(json.loads(text)))
            if (remaining_bytes := remaining_bytes - len(text)) < 0:
                break
    return [line for line in lines if not _LOGIN_SOURCE.match(line.source)]


def _parse_entry(entry: Data) -> Line:
    # A message with control characters arrives as a list of bytes.
    text = entry["MESSAGE"] if isinstance(entry["MESSAGE"], str) else bytes(entry["MESSAGE"]).decode(errors="replace")
    # Only systemd itself may say which unit a line is about.
    subject = entry.get("UNIT") if entry.get("_PID") == "1" else None
    source = subject or entry.get("_SYSTEMD_UNIT") or entry.get("SYSLOG_IDENTIFIER", "")
    return Line(int(entry["__REALTIME_TIMESTAMP"]) / 1e6, str(source), int(entry.get("PRIORITY", INFO_LEVEL)), text)


def _read_file_tail(path: str) -> Iterator[Line]:
    """Yield the last lines of a file. A line without a timestamp gets the time of the previous line."""
    with files.open_for_reading(Path(path)) as file:
        status = os.fstat(file.fileno())
        start = file.seek(max(status.st_size - FILE_TAIL_BYTES, 0))
        texts = file.read(FILE_TAIL_BYTES).decode(errors="replace").splitlines()
    if start:
        # The first line may be incomplete.
        texts = texts[1:]
    time_s: float | None = None
    for text in texts:
        time_s = _parse_time(text[:60]) or time_s
        if time_s:
            yield Line(min(time_s, status.st_mtime), path, INFO_LEVEL, text)
    if texts and not time_s:
        yield Line(status.st_mtime, path, INFO_LEVEL, texts[-1])


def _parse_time(text: str) -> float | None:
    """Return a line's timestamp as Unix time, or None. Local time is assumed unless the line says UTC."""
    for pattern, time_format in _FILE_TIME_FORMATS:
        if match := pattern.search(text):
            zone = UTC if re.match(r"[.,\d]* ?(Z|UTC|\+00)", text[match.end() :]) else None
            with suppress(ValueError):
                return (
                    datetime.strptime(re.sub("[-/T:]", " ", match[0]), time_format).replace(tzinfo=zone).timestamp()
                )
    return None
