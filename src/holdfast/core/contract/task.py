"""Task: one step of an operation. It has a command that may take hours, a reason, and a test for completion."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading

# A function that returns the members that a task still waits for, given the result of each member's health checks.
Pending = Callable[[Mapping[Member, Reading]], Iterable[Member]]


@dataclass(frozen=True, slots=True)
class Task:
    """A command that runs as root on a member's host, and continues if the operator's connection is lost.

    - ``description``: the action, naming the member.
    - ``reason``: why the action is needed, and why it is done in this way.
    - ``interruption``: the effect on clients; "" for none. The operator sees it before the task runs, together with
      ``description`` and ``reason``.
    - ``pending``: returns the members of the same component whose readings do not yet show the task's result. If
      there are none, the task is done: it is not run (again), and the next task may begin.
    - ``timeout_s``: the command is ended after this time.
    - ``low_priority``: whether it runs at lower priority than everything that serves customers.
    - ``always_runs``: whether it runs even if no member is pending. This is needed if the readings may show a result
      that an earlier step of the operation has invalidated, such as a backup from before a restore.
    - ``only_prepares``: whether it is a first step of a restore that leaves the running database as it is.
    """

    member: Member
    argv: tuple[str, ...]
    description: str
    reason: str
    interruption: str
    pending: Pending
    timeout_s: float = 60.0
    low_priority: bool = False
    always_runs: bool = False
    only_prepares: bool = False


def until_role_left(member: Member, *roles: str) -> Pending:
    """Return a condition that keeps ``member`` pending while it has, or may have, one of ``roles``."""

    def find_pending(readings: Mapping[Member, Reading]) -> list[Member]:
        may_have_role = readings[member].role in roles or member in possible_leaders(readings, roles)
        return [member] if may_have_role else []

    return find_pending


def possible_leaders(readings: Mapping[Member, Reading], roles: tuple[str, ...]) -> tuple[Member, ...]:
    """Return the members that may be the leader although their readings do not show it.

    These are the members whose probes timed out, provided that no member reports one of the leader's ``roles``.
    """
    if not roles or any(reading.role in roles for reading in readings.values()):
        return ()
    return tuple(member for member, reading in readings.items() if reading.timed_out)


def until_done(member: Member, fact: str, requested_at: datetime) -> Pending:
    """Return a condition that keeps ``member`` pending until it completes an action at or after ``requested_at``.

    ``fact`` is the name of a fact in the member's reading: the Unix time at which the action was last completed.
    """
    return lambda readings: [member] if float(readings[member].facts.get(fact, 0)) < requested_at.timestamp() else []
