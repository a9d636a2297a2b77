"""The common core of the simulated provider APIs: requests, responses, rate limit and moves of floating addresses."""

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import Enum, auto
from typing import Any

from holdfast.testing.lab.plan import LabPlan, MachinePlan, short_hash
from holdfast.testing.lab.topology import addresses_of

# These values are assumptions; they were not measured at any provider.
LATENCY_S = 0.2
MOVE_DURATION_S = 3.0
# One in REFUSE_EVERY attempts to move an address is refused, beginning with attempt number FIRST_REFUSED_ATTEMPT.
REFUSE_EVERY, FIRST_REFUSED_ATTEMPT = 3, 2
# The number of requests that a client may send in a burst. It is far below a real hourly quota, as if other programs
# had used the rest. The quota refills by one request every second, as at Hetzner.
REQUEST_QUOTA = 60


@dataclass(frozen=True, slots=True)
class Request:
    """An HTTP request. ``sender`` is its source address."""

    method: str
    path: str
    sender: str = ""
    token: str = ""
    query: dict[str, list[str]] = field(default_factory=dict)
    body: dict[str, Any] = field(default_factory=dict)

    @property
    def route(self) -> tuple[str, ...]:
        """The method, followed by the segments of the path."""
        return (self.method, *self.path.strip("/").split("/"))


@dataclass(frozen=True, slots=True)
class Response:
    """An HTTP response. A string body is sent as text, a dict as JSON."""

    status: int
    body: str | dict[str, Any]
    headers: dict[str, str] = field(default_factory=dict)


class Refusal(Enum):
    """The reason why an API rejects a request. Each provider maps these to its own errors."""

    UNAUTHORIZED = auto()
    NOT_FOUND = auto()
    INVALID = auto()
    LOCKED = auto()
    LIMITED = auto()
    UNAVAILABLE = auto()


@dataclass(frozen=True, slots=True)
class Move:
    """The reassignment of an address to a machine. ``began_s`` is a Unix timestamp."""

    number: int
    address: str
    machine: MachinePlan
    began_s: float

    @property
    def ends_s(self) -> float:
        """The time at which the move completes."""
        return self.began_s + MOVE_DURATION_S


class Cloud:
    """The state of a customer's account at a simulated provider. Not thread-safe.

    ``reroute`` is called when a move completes, and must route the address to its new machine.
    """

    def __init__(
        self, plan: LabPlan, reroute: Callable[[Move], None], clock: Callable[[], float] = time.time
    ) -> None:
        self.plan = plan
        self.clock = clock
        self._reroute = reroute
        self._moves: list[Move] = []
        self._pending_moves: list[Move] = []
        self._move_attempts = 0
        self._quota_left, self._refilled_s = float(REQUEST_QUOTA), clock()

    @property
    def remaining_requests(self) -> int:
        """The number of requests left in the quota."""
        return int(self._quota_left)

    def admit(self, request: Request) -> Refusal | None:
        """Count a request against the quota; return why it is refused, or None. Any non-empty token is valid."""
        if not request.token:
            return Refusal.UNAUTHORIZED
        now_s = self.clock()
        self._quota_left = min(REQUEST_QUOTA, self._quota_left + now_s - self._refilled_s)
        self._refilled_s = now_s
        if self._quota_left < 1:
            return Refusal.LIMITED
        self._quota_left -= 1
        return None

    def start_move(self, address: str, machine: MachinePlan | None) -> Move | Refusal:
        """Start to move an address. To simulate a flaky API, the 2nd, 5th, 8th, … attempt is refused."""
        if machine is None:
            return Refusal.INVALID
        if self.is_locked(address):
            return Refusal.LOCKED
        self._move_attempts += 1
        if self._move_attempts % REFUSE_EVERY == FIRST_REFUSED_ATTEMPT:
            return Refusal.UNAVAILABLE
        move = Move(len(self._moves) + 1, address, machine, self.clock())
        self._moves.append(move)
        self._pending_moves.append(move)
        return move

    def finish_moves(self) -> None:
        """Complete the moves that are due."""
        while self._pending_moves and self._pending_moves[0].ends_s <= self.clock():
            self._reroute(self._pending_moves.pop(0))

    def is_done(self, move: Move) -> bool:
        """Return whether a move has completed."""
        return move not in self._pending_moves

    def is_locked(self, address: str) -> bool:
        """Return whether a move of the address is pending."""
        return any(move.address == address for move in self._pending_moves)

    def holder(self, address: str) -> MachinePlan | None:
        """Return the machine that an address is routed to, if any."""
        holders = [move.machine for move in self._moves if move.address == address and self.is_done(move)]
        return holders[-1] if holders else None

    def find_move(self, number: str) -> Move | None:
        """Return the move with this number, if any."""
        return next((move for move in self._moves if str(move.number) == number), None)

    def find_machine(self, machine_id: object) -> MachinePlan | None:
        """Return the machine with this ID, if any."""
        return next((machine for machine in self.plan.machines if resource_id(machine.name) == machine_id), None)

    def find_sender(self, request: Request) -> MachinePlan | None:
        """Return the machine that sent a request, if any."""
        return next(
            (machine for machine in self.plan.machines if request.sender in addresses_of(self.plan, machine)), None
        )


def resource_id(name: str) -> int:
    """Return the numeric ID of a machine or an address."""
    return int(short_hash(name), 16) % 10**8


def format_timestamp(timestamp_s: float) -> str:
    """Format a Unix timestamp as the APIs of Hetzner and DigitalOcean do."""
    return f"{datetime.fromtimestamp(timestamp_s, UTC):%Y-%m-%dT%H:%M:%SZ}"
