"""Finding the journal line that says why a service does not run, and trimming it for a person to read."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.model.probes import object_in

# What systemd says whenever a unit starts or ends, whatever the reason. What else it says (a program that is not
# there, a user that nobody knows) is a reason.
_MANAGER = "systemd"
_ROUTINE = re.compile(
    r"^(Start|Stop|Reload|Finish|Restart)(ed|ing|ped|ping) |^Failed to start |Main process exited|"
    r"Control process exited|Failed with result|Scheduled restart job|Consumed |"
    r"Deactivated successfully|Start request repeated|"
    r"Killing process|State '.*' timed out|Unit process .* remains|Found left-over process"
)
# True of every engine that is stopped, or whose neighbours are: no reason why it is ill itself.
_FOLLOWS = re.compile(
    r"starting up|shutting down|terminating connection|administrator command|not yet accepting|"
    r"check (the )?(server )?logs?|examine the log|see .* for details|received .*signal|exiting now|"
    r"errors?(\(s\))? found in|has no server available|SSLEOFError",
    re.IGNORECASE,
)
# The frames of a stack trace in Ruby, Node or Java, Python and PHP. Their files and functions may be called "error".
_FRAME = re.compile(r"""^\s*(from \S+:\d+|at \S.*:\d+\)?$|File ".*", line \d+|#\d+ )|:\d+:in [`'][^']*'$""")
_WORST = re.compile(r"\b(fatal|panic|emerg|alert|crit|critical)\b", re.IGNORECASE)
_BAD = re.compile(
    r"error|exception|fail|cannot|can't|could not|couldn't|unable|denied|corrupt|invalid|refuse|no space|no such|"
    r"not permitted|not found|wrong|damaged|in use|mismatch|expired|unknown|unexpected|missing|read-only|bad |"
    r"crc|checksum|truncated|short read|"
    r"no module",
    re.IGNORECASE,
)
# "2026-12-24 13:00:01.123 UTC [812] FATAL:  …", "[emerg] 812#0: …", "[ALERT]    (812) : …".
_HEAD = re.compile(
    r"^.{0,80}?\b(fatal|panic|error|emerg|alert|crit|critical|err)\b[\]:]*\s*(\(\d+\)\s*:|\d+#\d+:)?\s*",
    re.IGNORECASE,
)
_STAMP = re.compile(r"^[\d\-/]{8,10}[T ][\d:.,]+(Z|[+-]\d\d:?\d\d)?( [A-Z]{3,4})?( \[\d+\])?\s*")
_PAIR = re.compile(r'(\w+)=("(?:[^"\\]|\\.)*"|\S*)')
# What was said so long before the last word belongs to another time.
RECENT_S = 300.0
LENGTH = 240


@dataclass(frozen=True, slots=True)
class JournalLine:
    """A log line of a unit: when (seconds since 1970), by which program, and what."""

    at_s: float
    by: str
    text: str


def failure_reason(said: Sequence[JournalLine], since_s: float = 0.0, fatal: bool = False) -> str:
    """Return what an engine gave last as the reason for its trouble, without stamps; "" when it gave none.

    ``since_s``: what it said before is settled. ``fatal``: only what the engine itself calls that.
    """
    return plain_text(failure_line(said, since_s, fatal))[:LENGTH]


def failure_line(said: Sequence[JournalLine], since_s: float = 0.0, fatal: bool = False) -> str:
    """Return the whole line of `failure_reason`."""
    begin_s = max(since_s, max((each.at_s for each in said), default=0.0) - RECENT_S)
    own = [each for each in said if each.at_s >= begin_s and _weight(each) > fatal]
    return max(own, key=lambda each: (_weight(each), each.at_s)).text if own else ""


def _weight(word: JournalLine) -> int:
    if (word.by == _MANAGER and _ROUTINE.search(word.text)) or _FOLLOWS.search(word.text) or _FRAME.search(word.text):
        return 0
    return 2 if _WORST.search(word.text) else 1 if _BAD.search(word.text) else 0


def was_stopped(said: Sequence[JournalLine]) -> bool:
    """Return whether a unit was told to stop since it started last; otherwise it ended by itself."""
    events = [each.text.split(" ", 1)[0] for each in said if each.by == _MANAGER]
    return next(
        (each == "Stopping" for each in reversed(events) if each in ("Started", "Starting", "Stopping")), False
    )


def plain_text(line: str) -> str:
    """Return what a log line says, whether it is text, JSON or made of ``key=value``."""
    fields = _fields(line)
    if text := fields.get("msg") or fields.get("message"):
        cause = fields.get("error") or fields.get("err") or ""
        return f"{text}: {cause}" if cause and cause not in text else text
    text = _HEAD.sub("", line.strip(), count=1) or line
    return _STAMP.sub("", text).strip()


def _fields(line: str) -> dict[str, str]:
    if line.startswith("{"):
        return {key: str(text) for key, text in object_in(line).items()}
    if "msg=" not in line:
        return {}
    return {key: text.strip('"').replace('\\"', '"') for key, text in _PAIR.findall(line)}
