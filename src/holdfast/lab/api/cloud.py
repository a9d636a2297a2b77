"""What all imitated APIs share: requests and answers, and one project with its addresses, moves and allowance."""

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import Enum, auto
from typing import Any

from holdfast.lab.plan import LabPlan, MachinePlan, short_hash
from holdfast.lab.topology import addresses_of

# Chosen, not measured at any provider.
LATENCY_S = 0.2
MOVE_S = 3.0
REFUSE_EVERY = 3
# What other programs have left of the hour's requests; one more is allowed each second, as at Hetzner.
ALLOWANCE = 60


@dataclass(frozen=True, slots=True)
class Request:
    """One request. ``sender``: the address that it came from."""

    method: str
    path: str
    sender: str = ""
    token: str = ""
    query: dict[str, list[str]] = field(default_factory=dict)
    body: dict[str, Any] = field(default_factory=dict)

    @property
    def route(self) -> tuple[str, ...]:
        """The method, then the parts of the path."""
        return (self.method, *self.path.strip("/").split("/"))


@dataclass(frozen=True, slots=True)
class Answer:
    """One answer: text as it is, all else as JSON."""

    status: int
    body: str | dict[str, Any]
    headers: dict[str, str] = field(default_factory=dict)


class Refusal(Enum):
    """Why an API says no. Each provider has its own words for these."""

    UNAUTHORIZED = auto()
    NOT_FOUND = auto()
    INVALID = auto()
    LOCKED = auto()
    LIMITED = auto()
    UNAVAILABLE = auto()


@dataclass(frozen=True, slots=True)
class Move:
    """An address on its way to a machine, since a moment in seconds since 1970."""

    number: int
    address: str
    machine: MachinePlan
    began_s: float

    @property
    def ends_s(self) -> float:
        """When the address is there."""
        return self.began_s + MOVE_S


class Cloud:
    """A project at a provider. ``lead``: makes the network follow a move. Not for several threads at once."""

    def __init__(self, plan: LabPlan, lead: Callable[[Move], None], clock: Callable[[], float] = time.time) -> None:
        self.plan = plan
        self.clock = clock
        self._lead = lead
        self._moves: list[Move] = []
        self._pending: list[Move] = []
        self._orders = 0
        self._allowance, self._counted_s = float(ALLOWANCE), clock()

    @property
    def remaining(self) -> int:
        """How many requests are allowed just now."""
        return int(self._allowance)

    def admit(self, request: Request) -> Refusal | None:
        """Count a request against the allowance; return why it is turned away. Every token is good."""
        if not request.token:
            return Refusal.UNAUTHORIZED
        now_s = self.clock()
        self._allowance, self._counted_s = min(ALLOWANCE, self._allowance + now_s - self._counted_s), now_s
        if self._allowance < 1:
            return Refusal.LIMITED
        self._allowance -= 1
        return None

    def order(self, address: str, machine: MachinePlan | None) -> Move | Refusal:
        """Begin to move an address; the second order is refused for no reason, and every third after it."""
        if machine is None:
            return Refusal.INVALID
        if self.is_locked(address):
            return Refusal.LOCKED
        self._orders += 1
        if self._orders % REFUSE_EVERY == 2:
            return Refusal.UNAVAILABLE
        move = Move(len(self._moves) + 1, address, machine, self.clock())
        self._moves.append(move)
        self._pending.append(move)
        return move

    def finish_moves(self) -> None:
        """Complete the moves whose time has come."""
        while self._pending and self._pending[0].ends_s <= self.clock():
            self._lead(self._pending.pop(0))

    def is_done(self, move: Move) -> bool:
        """Whether the network has followed it."""
        return move not in self._pending

    def is_locked(self, address: str) -> bool:
        """Whether it is on its way."""
        return any(move.address == address for move in self._pending)

    def holder(self, address: str) -> MachinePlan | None:
        """The machine that an address leads to."""
        done = [move.machine for move in self._moves if move.address == address and self.is_done(move)]
        return done[-1] if done else None

    def move(self, number: str) -> Move | None:
        """The move with that number."""
        return next((each for each in self._moves if str(each.number) == number), None)

    def machine(self, number: object) -> MachinePlan | None:
        """The machine with that id."""
        return next((each for each in self.plan.machines if id_of(each.name) == number), None)

    def sender(self, request: Request) -> MachinePlan | None:
        """The machine that a request came from."""
        return next((each for each in self.plan.machines if request.sender in addresses_of(self.plan, each)), None)


def id_of(name: str) -> int:
    """The id of a machine or an address."""
    return int(short_hash(name), 16) % 10**8


def timestamp(moment_s: float) -> str:
    """A moment as both APIs write it."""
    return f"{datetime.fromtimestamp(moment_s, UTC):%Y-%m-%dT%H:%M:%SZ}"
