"""An operator's tasks: a backup, a restore test, a partial restore, a copy to look into."""

from datetime import datetime
from pathlib import PurePosixPath

from holdfast.components.pgbackrest.build import PROGRAM, UPKEEP, here
from holdfast.components.pgbackrest.spec import served
from holdfast.model.backup import Copy
from holdfast.model.backup_tasks import backup_task, open_copy_task, partial_restore_task, restore_test_task
from holdfast.model.component import Context
from holdfast.model.sql import WalTerms
from holdfast.model.task import Task


def back_up(contexts: tuple[Context, ...], asked: datetime) -> tuple[Task, ...]:
    """Make a full backup into every repository."""
    tasks, why = [], "it is copied from a replica when there is one"
    for context in contexts:
        if (own := served(context.spec, context.layer, context.host.name)) and context.bound(WalTerms):
            what = f"full backup of every database to {' and '.join(each.place for each in own)}"
            tasks.append(backup_task(context.member, (PROGRAM, "run"), what, why, asked))
    return tuple(tasks)


def start_due(context: Context) -> tuple[str, ...] | None:
    """Start the timer's unit now, if this host has it."""
    has_unit = served(context.spec, context.layer, context.host.name) and context.bound(WalTerms)
    return ("systemctl", "start", "--no-block", UPKEEP) if has_unit else None


def prove(context: Context, asked: datetime) -> Task | None:
    """Restore a backup beside the databases of this host, if it has any, and read all of it."""
    return restore_test_task(context.member, (PROGRAM, "prove-now"), "the database", asked) if here(context) else None


def restore_part(
    context: Context, database: str, target: tuple[str, ...], part: tuple[str, ...], asked: datetime
) -> Task | None:
    """Restore a table or a database into the database of this host; None when the host has none of it."""
    if not any(each.server.component == database for each in here(context)):
        return None
    argv = (PROGRAM, "give", database, *target, "--part", *part)
    return partial_restore_task(context.member, argv, part, database, f"given of {database}", asked)


def open_copy(context: Context, database: str, target: tuple[str, ...], asked: datetime) -> Copy | None:
    """Restore a copy beside a database of this host, and let it run for people; None when the host has none of it."""
    terms = next((each.offer.terms for each in here(context) if each.server.component == database), None)
    if terms is None:
        return None
    task = open_copy_task(
        context.member, (PROGRAM, "open", database, *target), database, f"copy of {database}", asked
    )
    socket = f"{terms.socket_folder}/{PurePosixPath(terms.data).name}-copy"
    return Copy(task, ("runuser", "-u", terms.system_user, "--", "psql", "-h", socket))


def dump(context: Context, database: str, target: tuple[str, ...], name: str) -> tuple[str, ...] | None:
    """Print one database from the backups; None when the host has none of it."""
    is_here = any(each.server.component == database for each in here(context))
    return (PROGRAM, "dump", database, *target, "--part", name) if is_here else None
