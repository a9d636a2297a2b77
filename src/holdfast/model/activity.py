"""What the sessions of an engine are busy with, seen by looking again and again for some seconds."""

import re
from collections.abc import Callable
from dataclasses import dataclass

from holdfast.model.probes import Output

_LONGEST = 120


@dataclass(frozen=True, slots=True)
class Activity:
    """A statement, without its values, and how many sessions were at it on average.

    ``waits_for``: what they waited for ("its disk"), "" while they computed.
    """

    statement: str
    waits_for: str
    sessions: float


@dataclass(frozen=True, slots=True)
class ActivityProbe:
    """A command, run as root on the member's host, that looks for some seconds; ``read`` understands its output."""

    argv: tuple[str, ...]
    read: Callable[[Output], tuple[Activity, ...]]


def plain(statement: str, value: re.Pattern[str]) -> str:
    """Return a statement without its values, which may be secrets, in one line."""
    words = " ".join(value.sub("?", statement).split())
    return words if len(words) <= _LONGEST else f"{words[:_LONGEST]}…"
