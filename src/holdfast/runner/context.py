"""What every step of a run needs at hand: the design, the connections, the secrets, and where to report."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.design.design import Design
from holdfast.model.event import Event
from holdfast.runner.fleet import Fleet


@dataclass(frozen=True, slots=True)
class RunContext:
    """The context of one run on a cluster.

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
    gate_timeout_s: float
    hidden: Mapping[str, str] = field(default_factory=dict)
    successors: Mapping[str, tuple[str, ...]] = field(default_factory=dict)

    def say(self, text: str, **facts: str | float) -> None:
        """Tell one event in words."""
        self.tell(Event(text, facts))
