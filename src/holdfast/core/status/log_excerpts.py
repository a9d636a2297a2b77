"""Find the journal line that explains why a service is not running, and trim it for display."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.core.contract.hooks.log_templates import ERROR_WORDS, FATAL_WORDS, STACK_FRAME
from holdfast.core.contract.probes import parse_json_object

_SYSTEMD = "systemd"
# The messages that systemd logs whenever a unit starts or stops. Its other messages (a missing program, an unknown
# user) can explain a failure.
_SYSTEMD_ROUTINE = re.compile(
    r"^(Start|Stop|Reload|Finish|Restart)(ed|ing|ped|ping) |^Failed to start |Main process exited|"
    r"Control process exited|Failed with result|Scheduled restart job|Consumed |"
    r"Deactivated successfully|Start request repeated|Failed to read .* for control group .*, ignoring|"
    r"Killing process|State '.*' timed out|Unit process .* remains|Found left-over process"
)
# Engines log these messages whenever they or their peers stop, or after the line that has the cause. Each is one
# engine's exact wording: a phrase such as "shutting down" or "see the log" also appears in lines that do explain.
_ENGINE_ROUTINE = re.compile(
    r"the database system is (starting up|shutting down|not yet accepting connections)|"
    r"terminating .* due to (administrator command|unexpected postmaster exit|conflict with recovery|\S+ timeout)|"
    r"Fatal error loading the DB, check server logs|"
    r"config : (Error\(s\)|Fatal errors) found in configuration|backend '?\S+ has no server available!|"
    r"\[ERROR\] (Shutting down: Master|Reason: Worker failed to boot|Worker \(pid:\d+\) exited with code)|"
    r"^ssl\.SSLEOFError"
)
# conmon, which supervises a container, logs harmless warnings such as "Failed to add inotify watch".
_CONMON_WARNING = re.compile(r"\bconmon \w+ <n?warn>")
# The start of a line, up to and including its severity and process ID. Examples:
# "2026-12-24 13:00:01.123 UTC [812] FATAL:  …", "[emerg] 812#0: …", "[ALERT]    (812) : …".
# Two words in a row are part of the message, so "cannot open the file: error 13" has no such prefix.
_SEVERITY_PREFIX = re.compile(
    r"^(?:(?![a-z] [a-z]).){0,80}?"
    r"\b(?i:fatal|panic|error|emerg|alert|crit|critical|err)\b[\]:]*\s*(\(\d+\)\s*:|\d+#\d+:)?\s*"
)
_TIMESTAMP_PREFIX = re.compile(r"^[\d\-/]{8,10}[T ][\d:.,]+(Z|[+-]\d\d:?\d\d)?( [A-Z]{3,4})?( \[\d+\])?\s*")
_KEY_VALUE = re.compile(r'(\w+)=("(?:[^"\\]|\\.)*"|\S*)')
# Lines this much older than the newest line are unrelated to the current failure.
RECENT_S = 300.0
MAX_REASON_LENGTH = 240
# The severities of a line.
_IRRELEVANT, _ERROR, _FATAL = range(3)


@dataclass(frozen=True, slots=True)
class JournalLine:
    """A unit's log line: its time in seconds since 1970, the program that logged it, and its text."""

    at_s: float
    program: str
    text: str


def failure_reason(lines: Sequence[JournalLine], since_s: float = 0.0, only_fatal: bool = False) -> str:
    """Return an engine's most severe error message (the latest, if tied), without its prefix, or "".

    Lines before ``since_s`` are ignored. With ``only_fatal``, only lines that the engine itself marks as fatal count.
    """
    return plain_text(failure_line(lines, since_s, only_fatal))[:MAX_REASON_LENGTH]


def failure_line(lines: Sequence[JournalLine], since_s: float = 0.0, only_fatal: bool = False) -> str:
    """Return the untrimmed line that `failure_reason` selects."""
    begin_s = max(since_s, max((line.at_s for line in lines), default=0.0) - RECENT_S)
    min_severity = _FATAL if only_fatal else _ERROR
    candidates = [line for line in lines if line.at_s >= begin_s and _severity(line) >= min_severity]
    return max(candidates, key=lambda line: (_severity(line), line.at_s)).text if candidates else ""


def _severity(line: JournalLine) -> int:
    """Return the severity of a line. A line that explains no failure is `_IRRELEVANT`."""
    # A traceback quotes source code with this indentation, and that code often has words such as "error".
    if is_noise(line) or line.text.startswith("    ") or _ENGINE_ROUTINE.search(line.text):
        return _IRRELEVANT
    if FATAL_WORDS.search(line.text):
        return _FATAL
    return _ERROR if ERROR_WORDS.search(line.text) else _IRRELEVANT


def is_noise(line: JournalLine) -> bool:
    """Return whether a line is a frame of a stack trace, or a message that systemd logs at every start and exit."""
    is_routine = line.program == _SYSTEMD and _SYSTEMD_ROUTINE.search(line.text)
    return bool(is_routine or STACK_FRAME.search(line.text) or _CONMON_WARNING.search(line.text))


def without_json(line: str) -> str:
    """Return the message of a log line in JSON, and any other line unchanged."""
    fields = parse_json_object(line) if line.startswith("{") else {}
    causes = (fields.get("error"), fields.get("err"), fields.get("exception"))
    texts = (fields.get("msg"), fields.get("message"), fields.get("event"), *causes)
    messages = (text.get("message") if isinstance(text, dict) else text for text in texts)
    return ": ".join(dict.fromkeys(" ".join(text.split()) for text in messages if isinstance(text, str))) or line


def was_stopped(lines: Sequence[JournalLine]) -> bool:
    """Return whether systemd has stopped a unit since its last start, as opposed to the unit exiting by itself."""
    events = [line.text.split(" ", 1)[0] for line in lines if line.program == _SYSTEMD]
    starts_and_stops = [event for event in events if event in ("Started", "Starting", "Stopping")]
    return bool(starts_and_stops) and starts_and_stops[-1] == "Stopping"


def plain_text(line: str) -> str:
    """Return the message of a log line, which may be plain text, JSON or ``key=value`` pairs."""
    fields = _parse_fields(line)
    if text := fields.get("msg") or fields.get("message"):
        cause = fields.get("error") or fields.get("err") or ""
        return f"{text}: {cause}" if cause and cause not in text else text
    text = _SEVERITY_PREFIX.sub("", line.strip(), count=1) or line
    return _TIMESTAMP_PREFIX.sub("", text).strip()


def _parse_fields(line: str) -> dict[str, str]:
    if line.startswith("{"):
        return {key: str(text) for key, text in parse_json_object(line).items()}
    if "msg=" not in line:
        return {}
    return {key: text.strip('"').replace('\\"', '"') for key, text in _KEY_VALUE.findall(line)}
