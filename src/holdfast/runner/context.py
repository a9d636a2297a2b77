"""The context that all steps of a run share: the design, the connections, the secrets and the event callback."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.design.design import Design
from holdfast.model.event import Event
from holdfast.runner.fleet import Fleet


@dataclass(frozen=True, slots=True)
class RunContext:
    """The context of one run on a cluster.

    - ``values``: the values, such as passwords, that replace the placeholders in the design's files.
    - ``archive_path``: returns the archive file for a digest in the release store.
    - ``gate_timeout_s``: how long a changed member may take to become healthy.
    - ``secret_names``: maps secret values, which must never be printed, to their names.
    - ``successors``: for each component, the hosts that may take over from its leader, best first. Without an entry,
      the engine chooses.
    """

    design: Design
    fleet: Fleet
    values: Mapping[str, str]
    vault_id: str
    archive_path: Callable[[str], Path]
    on_event: Callable[[Event], None]
    gate_timeout_s: float
    secret_names: Mapping[str, str] = field(default_factory=dict)
    successors: Mapping[str, tuple[str, ...]] = field(default_factory=dict)

    def report(self, text: str, **facts: str | float) -> None:
        """Report an event with a text and optional facts."""
        self.on_event(Event(text, facts))
