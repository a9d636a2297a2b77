"""The context that all steps of a run share: the design, the connections, the secrets and the event callback."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.common.event import Event
from holdfast.core import agent
from holdfast.core.contract.member import Member
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet
from holdfast.core.plan.plan import redact_secrets
from holdfast.core.service.protocol import Helper, RequestT
from holdfast.ssh.connection import WireError


class Trial:
    """The moments of an apply at which a command may test its changes, and stop them with RunError.

    This class tests nothing. The last three methods are called only for members that are changed one by one.
    """

    async def begin(self, ctx: "RunContext") -> None:
        """No migration has run yet, and no member has been interrupted."""

    async def before_change(self, ctx: "RunContext", member: Member) -> None:
        """A member still serves as it did, and is changed next."""

    async def before_use(self, ctx: "RunContext", member: Member) -> None:
        """A member is changed and healthy, but still drained."""

    async def in_use(self, ctx: "RunContext", member: Member) -> None:
        """A changed member serves again, and the next one waits."""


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
    trial: Trial = field(default_factory=Trial)

    def report(self, text: str) -> None:
        """Show a message to the operator."""
        self.on_event(Event(text))

    def redact(self, text: str) -> str:
        """Return a program's output without secrets, so that it can be shown and logged."""
        return redact_secrets(text, self.secret_names)

    def reachable_members(self, *components: str) -> tuple[Member, ...]:
        """Return the members of the given components whose hosts are connected."""
        members = (member for name in components for member in self.design.members_of(name))
        return tuple(member for member in members if member.host in self.fleet.wires)

    async def ask(self, host: str, helper: Helper[RequestT], request: RequestT) -> agent.Data:
        """Send a request to a host and return the answer; see `agent.ask`. Raises RunError."""
        try:
            return await agent.ask(self.fleet.wires[host], helper, request)
        except (agent.HelperError, WireError) as error:
            raise RunError(f"{host}: {error}") from error
