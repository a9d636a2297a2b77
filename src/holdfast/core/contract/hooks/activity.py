"""The activity of a database's sessions, sampled repeatedly for a few seconds."""

import re
from collections.abc import Callable
from dataclasses import dataclass

from holdfast.core.contract.probes import Output

_MAX_STATEMENT_LENGTH = 120


@dataclass(frozen=True, slots=True)
class Activity:
    """A statement with its values removed, and the average number of sessions that were executing it.

    ``waits_for``: what the sessions waited for, such as "its disk"; "" if they were using the processor.
    """

    statement: str
    waits_for: str
    sessions: float


@dataclass(frozen=True, slots=True)
class ActivityProbe:
    """A command that samples an engine's sessions for a few seconds.

    ``argv`` runs as root on the engine's host, and ``read`` parses its output.
    """

    argv: tuple[str, ...]
    read: Callable[[Output], tuple[Activity, ...]]


def redact_statement(statement: str, value_pattern: re.Pattern[str]) -> str:
    """Return the statement on one line, truncated, and with one ? in place of each list of values.

    ``value_pattern`` matches the values and comments, which may hold secrets or personal data. Its group ``name``
    matches quoted identifiers, which are kept.
    """
    without_values = value_pattern.sub(lambda match: match["name"] or "?", statement)
    without_lists = re.sub(r"\?(?:\s*,\s*\?|\?)+", "?", without_values)
    redacted = " ".join(without_lists.split())
    return redacted if len(redacted) <= _MAX_STATEMENT_LENGTH else f"{redacted[:_MAX_STATEMENT_LENGTH]}…"
