"""Events: what happened during a run, one sentence each."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Event:
    """One message, with ``facts`` that give its details to programs.

    ``is_progress`` marks a progress line, which the next event may replace on a terminal.
    """

    text: str
    facts: Mapping[str, str | float] = field(default_factory=dict)
    is_progress: bool = False
