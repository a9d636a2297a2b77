"""Log lines from a server's own journal."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

from holdfast.model.logs import LEVELS, LogLine, LogQuery
from holdfast.model.probes import object_in
from holdfast.wire.base import Wire, WireError

FIELDS = "MESSAGE,PRIORITY,_SYSTEMD_UNIT,SYSLOG_IDENTIFIER,_UID"
EPOCH = datetime.fromtimestamp(0, UTC)


async def search_journal(host: str, wire: Wire, query: LogQuery, timeout_s: float) -> tuple[LogLine, ...]:
    """Return the newest lines of one host that meet a query, the oldest first. Raises WireError."""
    answer = await wire.run(tuple(command(query)), timeout_s=timeout_s)
    # Where no line has the words, it fails in silence.
    if answer.exit_code and (answer.exit_code != 1 or answer.stderr.strip()):
        raise WireError(f"{host}: {answer.stderr.strip() or 'its journal cannot be read'}")
    # Texts may have other signs that end a line in Python's eyes.
    entries = map(object_in, answer.stdout.split("\n"))
    lines = [_line(host, each) for each in entries if "__REALTIME_TIMESTAMP" in each and not _is_question(each)]
    return tuple(reversed(lines))


def _is_question(entry: dict[str, Any]) -> bool:
    """sudo logs this very question. A visitor who puts its words into a URL must not vanish with it."""
    return entry.get("SYSLOG_IDENTIFIER") == "sudo" and FIELDS in str(entry.get("MESSAGE"))


def command(query: LogQuery) -> Iterator[str]:
    """Yield the words of the command that answers a query."""
    yield from ("journalctl", "--quiet", "--no-pager", "--all", "--output=json", f"--output-fields={FIELDS}")
    yield from ("--reverse", f"--lines={query.most}", *(f"--unit={each}" for each in query.units))
    if query.level < len(LEVELS) - 1:
        yield f"--priority={query.level}"
    for option, moment in (("since", query.since), ("until", query.until)):
        if moment:
            yield f"--{option}=@{moment.timestamp():.6f}"
    if query.words:
        yield from ("--case-sensitive=true", f"--grep=(?s)^{''.join(map(_somewhere, query.words))}")


def _somewhere(word: str) -> str:
    """Return the pattern of a line with a whole word; lower case also matches upper case."""
    before, after = r"(?<!\w)" * bool(re.match(r"\w", word)), r"(?!\w)" * bool(re.search(r"\w$", word))
    # By numbers: sudo writes this command into the journal, and the search would find itself.
    spelled = "".join(f"\\x{ord(each):02x}" if each.isascii() else each for each in word)
    return f"(?=.*{before}(?{'i' if word.islower() else ''}:{spelled}){after})"


def _line(host: str, entry: dict[str, Any]) -> LogLine:
    text, level = entry.get("MESSAGE") or "", str(entry.get("PRIORITY"))
    # What has control characters, such as colours, comes as numbers. A program may send any field twice.
    if isinstance(text, list) and all(isinstance(each, int) for each in text):
        text = bytes(text).decode(errors="replace")
    # The journal misses the unit of a process that has ended at once, and anybody can choose an identifier.
    name = entry.get("SYSLOG_IDENTIFIER", "") if entry.get("_UID", "0") == "0" else f"user {entry['_UID']}"
    # What systemd says about a unit is not that unit's word.
    unit = str(entry.get("_SYSTEMD_UNIT") or name).replace("init.scope", "systemd")
    return LogLine(
        EPOCH + timedelta(microseconds=int(entry["__REALTIME_TIMESTAMP"])),
        host,
        unit,
        int(level) if re.fullmatch("[0-7]", level) else LEVELS.index("info"),
        str(text),
    )
