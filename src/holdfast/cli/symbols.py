"""The symbol and colour of every state, shared by all views. The symbols are distinct without colour."""

from collections.abc import Mapping
from typing import NamedTuple

from holdfast.common.finding import Severity
from holdfast.core.contract.parts import Effect
from holdfast.core.contract.probes import State
from holdfast.core.status import judgement


class StyledSymbol(NamedTuple):
    """A symbol, one column wide, and its terminal style. It can be passed to `make_line` as a part of a line."""

    symbol: str
    style: str


STATE_SYMBOLS: Mapping[State, StyledSymbol] = {
    State.OK: StyledSymbol("●", "green"),
    State.STARTING: StyledSymbol("◐", "cyan"),
    State.DEGRADED: StyledSymbol("▲", "yellow"),
    State.DOWN: StyledSymbol("✖", "bold red"),
    State.UNKNOWN: StyledSymbol("?", "magenta"),
}
HEALTH_SYMBOLS: Mapping[str, StyledSymbol] = {
    judgement.HEALTHY: StyledSymbol("●", "bold green"),
    judgement.DEGRADED: StyledSymbol("▲", "bold yellow"),
    judgement.DOWN: StyledSymbol("✖", "bold red"),
    judgement.UNSAFE: StyledSymbol("✖", "bold white on red"),
    judgement.UNKNOWN: StyledSymbol("?", "bold magenta"),
}
EFFECT_STYLES: Mapping[Effect, str] = {
    Effect.NONE: "",
    Effect.RELOAD: "cyan",
    Effect.RESTART: "yellow",
    Effect.FAILOVER: "bold magenta",
    Effect.TAKEOVER: "bold white on red",
}
ACTION_STYLES: Mapping[str, str] = {"+": "green", "~": "yellow", "-": "red"}

# Roles that only one member holds. An operator looks for these first.
LEADING_ROLES = frozenset({"leader", "primary", "writer", "holder", "instance"})
SEVERITY_SYMBOLS: Mapping[Severity, StyledSymbol] = {
    Severity.CRITICAL: StyledSymbol("✖", "bold red"),
    Severity.HIGH: StyledSymbol("✖", "bold red"),
    Severity.MEDIUM: StyledSymbol("▲", "yellow"),
    Severity.LOW: StyledSymbol("·", "cyan"),
}


def urgency_key(state: State) -> int:
    """Return the sort key of a state: the most urgent has the highest number."""
    return (State.OK, State.STARTING, State.UNKNOWN, State.DEGRADED, State.DOWN).index(state)
