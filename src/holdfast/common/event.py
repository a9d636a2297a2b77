"""Events: what happened during a run, one sentence each."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Event:
    """One message to the operator.

    ``is_progress`` marks a progress line, which the next event may replace on a terminal.
    """

    text: str
    is_progress: bool = False
