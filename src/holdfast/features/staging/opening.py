"""Let a staging copy reach outside services for a time: all of the copy, or only its updater."""

import asyncio
import re
from dataclasses import dataclass
from datetime import UTC, datetime

from holdfast.common.errors import UsageError
from holdfast.config.fields import DURATION, duration_seconds
from holdfast.config.spec import Layer
from holdfast.core.cluster import Cluster
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading
from holdfast.core.errors import RunError
from holdfast.core.opening import closing_wire
from holdfast.features.run.steps import print_lines, stream_command
from holdfast.features.staging.engine.names import StagingNames
from holdfast.features.staging.engine.openings import LONGEST_OPENING_S, Opening
from holdfast.features.staging.engine.readings import FENCE_FACT, opening_fact


@dataclass(frozen=True, slots=True)
class FenceState:
    """Whether a copy's fence is known to be in force, and when each of its current openings ends."""

    is_in_force: bool
    open_until: dict[Opening, datetime]

    @classmethod
    def of(cls, reading: Reading) -> "FenceState":
        """Return the state that the reading of a copy reports."""
        ends = {opening: reading.facts.get(opening_fact(opening)) for opening in Opening}
        open_until = {opening: datetime.fromtimestamp(float(end), UTC) for opening, end in ends.items() if end}
        return cls(FENCE_FACT in reading.facts, open_until)

    @property
    def data(self) -> dict[str, object]:
        """The state for JSON output. `open` is null if it is unknown."""
        ends = {opening: end.isoformat(timespec="seconds") for opening, end in self.open_until.items()}
        return {
            "open": Opening.ALL in ends if self.is_in_force else None,
            "open_until": ends.get(Opening.ALL),
            "update_open_until": ends.get(Opening.UPDATE),
        }

    @property
    def text(self) -> str:
        """The state as one line."""
        if not self.is_in_force:
            return "it may reach outside services: its fence cannot be found. Run holdfast apply"
        if end := self.open_until.get(Opening.ALL):
            return f"it is open: it reaches outside services until {end.astimezone():%F %T %Z}"
        if end := self.open_until.get(Opening.UPDATE):
            return (
                f"it is shut, except for the downloads of staging update, until {end.astimezone():%F %T %Z} at most"
            )
        return "it is shut: it reaches no outside service"


def parse_opening_time(text: str) -> int:
    """Return the seconds of the option --for. Raises UsageError."""
    if not re.fullmatch(DURATION, text) or duration_seconds(text) > LONGEST_OPENING_S:
        raise UsageError(f"--for must be a time such as 90s, 30min or 2h, and at most 24h, not {text!r}")
    return duration_seconds(text)


def observe_copy(cluster: Cluster, layer: Layer) -> Reading:
    """Return the current reading of an application's copy."""
    member = Member(StagingNames(layer).member, cluster.design.spec.stagings[layer.name].host)
    return asyncio.run(cluster.observe((member,)))[member]


def run_behind_fence(cluster: Cluster, layer: Layer, *arguments: str) -> int:
    """Run a subcommand of the copy's tool that needs the fence, and return its exit code. Raises RunError."""
    reading = observe_copy(cluster, layer)
    if not FenceState.of(reading).is_in_force:
        raise RunError(
            f"the fence of the copy of {layer.name} cannot be found ({reading.reason}): run holdfast apply"
        )
    return asyncio.run(_stream_tool(cluster, layer, arguments))


async def _stream_tool(cluster: Cluster, layer: Layer, arguments: tuple[str, ...]) -> int:
    async with closing_wire(await cluster.connect(cluster.design.spec.stagings[layer.name].host)) as wire:
        exit_code = await stream_command(wire, StagingNames(layer).tool_command(*arguments), print_lines)
    if exit_code is None:
        raise RunError("the command ended without an exit code")
    return exit_code
