"""What every act on a cluster needs at hand: the design, the wires, the values, and somebody to tell."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.design.design import Design
from holdfast.model.errors import Exit, KnownError
from holdfast.model.event import Event
from holdfast.runner.fleet import Fleet


class RunError(KnownError):
    """Something failed on a machine; the message says what, where, why and what to try."""


class GateError(RunError):
    """A member did not become healthy in time."""


class UnreachableError(RunError):
    """Hosts do not answer, so nothing was begun; the message says which and why."""

    exit = Exit.DEGRADED


@dataclass(frozen=True, slots=True)
class Site:
    """A cluster being worked on.

    ``packed``: the file with a content of releases. ``gate_timeout_s``: how long a changed member may take to
    become healthy. ``hidden``: what must never be told, with its name. ``successors``: by component, the hosts that
    may get its lead, the best first; by default the engine chooses.
    """

    design: Design
    fleet: Fleet
    values: Mapping[str, str]
    vault: str
    packed: Callable[[str], Path]
    tell: Callable[[Event], None]
    gate_timeout_s: float = 180.0
    hidden: Mapping[str, str] = field(default_factory=dict)
    successors: Mapping[str, tuple[str, ...]] = field(default_factory=dict)

    def say(self, text: str, **facts: str | float) -> None:
        """Tell one event in words."""
        self.tell(Event(text, facts))
