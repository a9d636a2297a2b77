"""Read log lines from a server's own journal."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

from holdfast.core.contract.hooks.logs import LEVELS, LogLine, LogQuery
from holdfast.core.contract.probes import parse_json_object
from holdfast.ssh.connection import Wire, WireError

FIELDS = "MESSAGE,PRIORITY,_SYSTEMD_UNIT,SYSLOG_IDENTIFIER,_UID"
EPOCH = datetime.fromtimestamp(0, UTC)


async def search_journal(host: str, wire: Wire, query: LogQuery, timeout_s: float) -> tuple[LogLine, ...]:
    """Return a host's newest lines that match a query, oldest first. Raises WireError."""
    answer = await wire.run(tuple(journalctl_argv(query)), timeout_s=timeout_s)
    # If no line matches, journalctl exits with 1 and prints no error.
    if answer.exit_code and (answer.exit_code != 1 or answer.stderr.strip()):
        raise WireError(f"{host}: {answer.stderr.strip() or 'its journal cannot be read'}")
    # Not splitlines(): messages may contain other characters that Python treats as line breaks.
    entries = map(parse_json_object, answer.stdout.split("\n"))
    lines = [
        _parse_entry(host, entry) for entry in entries if "__REALTIME_TIMESTAMP" in entry and not _is_own_query(entry)
    ]
    return tuple(reversed(lines))


def _is_own_query(entry: dict[str, Any]) -> bool:
    """Return whether an entry is sudo's log line about this query.

    That line is recognized by the text of `FIELDS`. Its syslog identifier is checked too. Otherwise a visitor could
    hide the log line of an HTTP request by putting the same text into the URL.
    """
    return entry.get("SYSLOG_IDENTIFIER") == "sudo" and FIELDS in str(entry.get("MESSAGE"))


def journalctl_argv(query: LogQuery) -> Iterator[str]:
    """Yield the journalctl command line for a query."""
    yield from ("journalctl", "--quiet", "--no-pager", "--all", "--output=json", f"--output-fields={FIELDS}")
    yield from ("--reverse", f"--lines={query.limit}", *(f"--unit={unit}" for unit in query.units))
    # The last level, debug, includes all lines and needs no filter.
    if query.level < len(LEVELS) - 1:
        yield f"--priority={query.level}"
    for option, moment in (("since", query.since), ("until", query.until)):
        if moment:
            yield f"--{option}=@{moment.timestamp():.6f}"
    if query.words or query.pattern:
        pattern = f".*?(?:{query.pattern})" if query.pattern else ""
        yield from ("--case-sensitive=true", f"--grep=(?s)^{''.join(map(_word_pattern, query.words))}{pattern}")


def _word_pattern(word: str) -> str:
    """Return a lookahead for a whole word anywhere in a line; a lower-case word matches case-insensitively."""
    left_boundary = r"(?<!\w)" if re.match(r"\w", word) else ""
    right_boundary = r"(?!\w)" if re.search(r"\w$", word) else ""
    # Use hex escapes: sudo logs this command to the journal, and the search would otherwise match itself.
    escaped = "".join(f"\\x{ord(char):02x}" if char.isascii() else char for char in word)
    return f"(?=.*{left_boundary}(?{'i' if word.islower() else ''}:{escaped}){right_boundary})"


def _parse_entry(host: str, entry: dict[str, Any]) -> LogLine:
    text, level = entry.get("MESSAGE") or "", str(entry.get("PRIORITY"))
    # A message with control characters, such as colours, arrives as a list of bytes. A list can also hold the values
    # of a field that was logged more than once, so the type of its items is checked.
    if isinstance(text, list) and all(isinstance(byte, int) for byte in text):
        text = bytes(text).decode(errors="replace")
    # The journal lacks the unit of a process that exited at once. The syslog identifier is used instead, but only for
    # root, because any user can choose any identifier.
    name = entry.get("SYSLOG_IDENTIFIER", "") if entry.get("_UID", "0") == "0" else f"user {entry['_UID']}"
    # Attribute systemd's messages about a unit to systemd, not to that unit.
    unit = str(entry.get("_SYSTEMD_UNIT") or name).replace("init.scope", "systemd")
    return LogLine(
        EPOCH + timedelta(microseconds=int(entry["__REALTIME_TIMESTAMP"])),
        host,
        unit,
        int(level) if re.fullmatch("[0-7]", level) else LEVELS.index("info"),
        str(text),
    )
