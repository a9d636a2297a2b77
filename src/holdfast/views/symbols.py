"""The symbol and colour of every state, shared by all views. The symbols are distinct without colour."""

from collections.abc import Mapping
from dataclasses import dataclass

from holdfast.design import cluster_status
from holdfast.model.finding import Severity
from holdfast.model.parts import Effect
from holdfast.model.probes import State


@dataclass(frozen=True, slots=True)
class Look:
    """A symbol, one column wide, and its terminal style."""

    symbol: str
    style: str


STATES: Mapping[State, Look] = {
    State.OK: Look("●", "green"),
    State.STARTING: Look("◐", "cyan"),
    State.DEGRADED: Look("▲", "yellow"),
    State.DOWN: Look("✖", "bold red"),
    State.UNKNOWN: Look("?", "magenta"),
}
HEALTH: Mapping[str, Look] = {
    cluster_status.HEALTHY: Look("●", "bold green"),
    cluster_status.DEGRADED: Look("▲", "bold yellow"),
    cluster_status.DOWN: Look("✖", "bold red"),
    cluster_status.UNSAFE: Look("✖", "bold white on red"),
    cluster_status.UNKNOWN: Look("?", "bold magenta"),
}
EFFECTS: Mapping[Effect, str] = {
    Effect.NONE: "",
    Effect.RELOAD: "cyan",
    Effect.RESTART: "yellow",
    Effect.FAILOVER: "bold magenta",
    Effect.TAKEOVER: "bold white on red",
}
ACTIONS: Mapping[str, str] = {"+": "green", "~": "yellow", "-": "red"}

# Roles that only one member holds. An operator looks for these first.
LEADING_ROLES = frozenset({"leader", "primary", "writer", "holder"})
SEVERITIES: Mapping[Severity, Look] = {
    Severity.CRITICAL: Look("✖", "bold red"),
    Severity.HIGH: Look("✖", "bold red"),
    Severity.MEDIUM: Look("▲", "yellow"),
    Severity.LOW: Look("·", "cyan"),
}


def by_urgency(state: State) -> int:
    """Return the sort key of a state: the most urgent has the highest number."""
    return (State.OK, State.STARTING, State.UNKNOWN, State.DEGRADED, State.DOWN).index(state)
