"""Task: one step of an operation, a command that may take hours, with its reason and how one sees that it is done."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime

from holdfast.model.member import Member
from holdfast.model.probes import Reading

# Which members a task still waits for, given their readings.
Pending = Callable[[Mapping[Member, Reading]], Iterable[Member]]


@dataclass(frozen=True, slots=True)
class Task:
    """A command that is run as root on a member's host, and goes on there when the operator's connection is lost.

    - ``what``: what happens, naming the member; ``why``: why it is done, and done so; ``interrupts``: what clients
      notice of it, "" for nothing. The operator reads all three before anything begins.
    - ``pending``: which members of this component have not yet reached the task's result. When none is pending,
      the task is done: it is not run (again), and the next one may begin.
    - ``timeout_s``: the command is ended after this time.
    - ``aside``: it runs at low priority, behind everything that serves customers.
    - ``forced``: it is run even if none is pending, since an earlier step voids the result that the readings show.
    """

    member: Member
    argv: tuple[str, ...]
    what: str
    why: str
    interrupts: str
    pending: Pending
    timeout_s: float = 60.0
    aside: bool = False
    forced: bool = False


def leaves(member: Member, *roles: str) -> Pending:
    """Return the condition that a member has none of some roles any more."""
    return lambda readings: [member] if readings[member].role in roles or member in in_doubt(readings, roles) else []


def in_doubt(readings: Mapping[Member, Reading], roles: tuple[str, ...]) -> tuple[Member, ...]:
    """Return the members that may have a leading role unseen: their probes timed out, and nobody else has it."""
    if not roles or any(reading.role in roles for reading in readings.values()):
        return ()
    return tuple(member for member, reading in readings.items() if reading.timed_out)


def until_done(member: Member, fact: str, asked: datetime) -> Pending:
    """Return the condition that something was not done there since a moment, as a fact of its readings tells."""
    return lambda readings: [member] if float(readings[member].facts.get(fact, 0)) < asked.timestamp() else []
