"""The tasks of `holdfast backup` and `holdfast restore`, for every engine. The engine supplies the command."""

from datetime import datetime

from holdfast.core.contract.member import Member
from holdfast.core.contract.task import Task, until_done
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S

Argv = tuple[str, ...]


def data_task(
    member: Member, argv: Argv, description: str, reason: str, fact: str, requested_at: datetime, low_priority: bool
) -> Task:
    """Return a task that interrupts no clients, and may run as long as the amount of data requires.

    ``fact`` is the key in `Reading.facts` under which the member reports when it last did this work. The task is
    done once that time has reached ``requested_at``.
    """
    return Task(
        member,
        argv,
        description,
        reason,
        interruption="",
        pending=until_done(member, fact, requested_at),
        timeout_s=DATA_TIMEOUT_S,
        low_priority=low_priority,
    )


def backup_task(member: Member, argv: Argv, description: str, reason: str, requested_at: datetime) -> Task:
    """Return the task that makes a backup now."""
    return data_task(member, argv, description, reason, "newest_backup", requested_at, low_priority=True)


def restore_test_task(member: Member, argv: Argv, database: str, requested_at: datetime) -> Task:
    """Return the task that runs a restore test now."""
    description = f"a backup is restored on {member.host} beside {database}; the copy is read, then removed"
    reason = "only a restore shows that a backup works; a host that serves no writes is preferred for the test"
    return data_task(member, argv, description, reason, "proven", requested_at, low_priority=True)


def partial_restore_task(
    member: Member, argv: Argv, part: tuple[str, ...], server: str, fact: str, requested_at: datetime
) -> Task:
    """Return the task that restores one database or table into the running server.

    ``part`` holds the name of a database in ``server``, optionally followed by the name of a table.
    For ``fact``, see `data_task`.
    """
    description = f"{'.'.join(filter(None, part))} is restored into the running {server} on {member.host}"
    reason = "the data is taken from a temporary copy beside the database; nothing is overwritten"
    return data_task(member, argv, description, reason, fact, requested_at, low_priority=False)


def open_copy_task(member: Member, argv: Argv, database: str, fact: str, requested_at: datetime) -> Task:
    """Return the task that restores a copy of the database for inspection. For ``fact``, see `data_task`."""
    description = f"a copy of {database} is restored on {member.host}, beside the database"
    reason = "the copy affects neither production nor backups; it is removed after a week, or when a new one is made"
    return data_task(member, argv, description, reason, fact, requested_at, low_priority=False)
