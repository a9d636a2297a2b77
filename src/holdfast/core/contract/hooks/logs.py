"""Log search: queries, log lines, and the interface to a server that stores them."""

from collections.abc import Callable
from dataclasses import asdict, dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, ClassVar

from holdfast.core.contract.kinds import Terms

# syslog's levels, most severe first. A line's level is an index into this tuple.
LEVELS = ("emergency", "alert", "critical", "error", "warning", "notice", "info", "debug")
# Matches a URL path that may hold a login token, as a password reset link does. Only group 1 may be logged:
# it is the part of the path before the segment that may be the token.
SENSITIVE_PATH = (
    # That segment is not the name of a file.
    r"^([^?]*?/)(?![^/?;]*\.[a-z0-9]{2,5}(?:\?|$))(?:"
    # It either contains a long word or a UUID,
    r"[^/?]*?\b(?:\w{16}|\w{4}-\w{4}-\w{12})"
    # or it is long and in mixed case, as base64 is,
    r"|(?=[^/?]{16})(?=[^/?]*[a-z])[^/?]+[A-Z]"
    # or it has a word such as "reset", so that the next segment may be a token of any length.
    r"|(?i:(?=[^/?]*(?:reset|passw|recover|token)))[^/?]*/[^?])"
)
# Programs write errors to their standard output, so the journal gives them the level "info". These patterns find
# such lines by their text. They are valid for Python, journalctl (PCRE) and the log servers (RE2).
ERROR_PATTERN = (
    # A label near the start, as of PostgreSQL, Django, Rails, Laravel, nginx and PHP.
    r"^.{0,80}?(?:\b(?:ERROR|FATAL|PANIC|CRITICAL|SEVERE)\b|\[(?:error|crit|alert|emerg)\]|(?:Fatal|Parse) error)"
    r'|\b(?:level|severity)"?[=:] ?"?(?i:error|fatal|critical|panic|50|60)\b'
    # An exception in Python, Node, Java, Ruby, PHP or Go.
    r"|^(?:\[[\w-]+\] +)?[\w.:\\]*(?:Error|Exception)(?:$|:| \(| \[| in )|Traceback \(most recent call last\)"
    r"|\bUncaught |^(?i:error|fatal|panic): |\([\w:]+(?:Error|Exception)\)$"
)
WARNING_PATTERN = r'^.{0,80}?(?:\bWARN(?:ING)?\b|\[warn\]|Warning:)|\b(?:level|severity)"?[=:] ?"?(?i:warn|40\b)'
# A line that continues an error: a frame or source line, a chained exception, or a database's details.
TRACE_PATTERN = (
    r"^\s|^#\d+ |^(?:Stack trace:|Caused by|During handling of|The above exception|goroutine \d+ )|:\d+:in [`']"
    r"|^[\w./*()-]+\(.*\)$|^(?:\w+\.)*[A-Z]\w*[a-z]\w*(?:$|: )|^\[\d+\] .{0,100}\b(?:DETAIL|HINT|CONTEXT|STATEMENT): "
    r"|^(?:DETAIL|HINT|LINE \d+): "
)
# The lines of one stack trace are at most this far apart.
TRACE_GAP = timedelta(seconds=0.2)


@dataclass(frozen=True, slots=True)
class LogQuery:
    """A query for the newest ``limit`` lines that meet all conditions. An empty condition matches every line.

    - ``words``: the line must contain all of these words.
    - ``pattern``: a regular expression that the line must match. It selects no line of the access log.
    - ``units``: one of these systemd units must have written the line.
    - ``level``: the least severe level to include.
    - ``since`` and ``until``: the range of time, as timezone-aware values.
    """

    words: tuple[str, ...] = ()
    hosts: tuple[str, ...] = ()
    units: tuple[str, ...] = ()
    level: int = len(LEVELS) - 1
    since: datetime | None = None
    until: datetime | None = None
    limit: int = 100
    pattern: str = ""


@dataclass(frozen=True, slots=True, order=True)
class LogLine:
    """One line: when and where it was written, by which unit, its level as a number, and its text."""

    at: datetime
    host: str
    unit: str
    level: int
    text: str

    def as_json(self) -> dict[str, Any]:
        """Return the line as stable JSON data, with its time in UTC."""
        at = self.at.astimezone(UTC).isoformat(timespec="microseconds")
        return asdict(self) | {"at": at, "level": LEVELS[self.level]}


@dataclass(frozen=True, slots=True)
class LogSearch:
    """How to query a log store: ``search`` builds the command; ``read`` parses its output or raises ValueError."""

    search: Callable[[LogQuery], tuple[str, ...]]
    read: Callable[[str], tuple[LogLine, ...]]


@dataclass(frozen=True, slots=True)
class LogIntakeTerms(Terms):
    """A server that accepts compressed batches of JSON lines, and stores each line once.

    Clients log in as ``user``. ``secret`` names that password in the vault.
    """

    kind: ClassVar[str] = "log-intake"
    user: str
    secret: str
