"""Log search: queries, log lines, and the interface to a server that stores them."""

from collections.abc import Callable
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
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


@dataclass(frozen=True, slots=True)
class LogQuery:
    """A query for the newest ``limit`` lines that meet all conditions. An empty condition matches every line.

    - ``words``: the line must contain all of these words.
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
