"""An operator's tasks with backups, for every engine. An engine gives the command, and the fact of its end."""

from datetime import datetime

from holdfast.model.backup_schedule import DATA_TIMEOUT_S
from holdfast.model.member import Member
from holdfast.model.task import Task, until_done

Argv = tuple[str, ...]


def data_task(member: Member, argv: Argv, what: str, why: str, fact: str, asked: datetime, aside: bool) -> Task:
    """Return a task that interrupts nobody, takes as long as the data need, and is done when a fact says so."""
    return Task(member, argv, what, why, "", until_done(member, fact, asked), DATA_TIMEOUT_S, aside)


def backup_task(member: Member, argv: Argv, what: str, why: str, asked: datetime) -> Task:
    """Return the task that makes a backup now."""
    return data_task(member, argv, what, why, "newest_backup", asked, aside=True)


def restore_test_task(member: Member, argv: Argv, database: str, asked: datetime) -> Task:
    """Return the task that runs a restore test now."""
    what = f"a backup is restored on {member.host} beside {database}, read, and removed"
    why = "only a restore shows that a backup works; this host serves no writes"
    return data_task(member, argv, what, why, "proven", asked, aside=True)


def partial_restore_task(member: Member, argv: Argv, part: Argv, database: str, fact: str, asked: datetime) -> Task:
    """Return the task that restores a ``part`` (the names of a database and a table) into the running database."""
    what = f"{'.'.join(filter(None, part))} comes back into the running {database} on {member.host}"
    why = "it is taken from a temporary copy beside the database; nothing is overwritten"
    return data_task(member, argv, what, why, fact, asked, aside=False)


def open_copy_task(member: Member, argv: Argv, database: str, fact: str, asked: datetime) -> Task:
    """Return the task that opens a copy for people to look into."""
    what = f"a copy of {database} is restored on {member.host}, beside the database"
    why = "nothing of it reaches production or its backups; it ends after a week, or when a new one is made"
    return data_task(member, argv, what, why, fact, asked, aside=False)
