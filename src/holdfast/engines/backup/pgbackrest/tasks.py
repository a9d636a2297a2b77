"""The tasks that an operator can request: a backup, a restore test, a partial restore, and a copy for inspection.

The parameter ``database`` names a whole database server, which may contain several databases.
The parameter ``target`` holds the command-line arguments that select the point to restore to.
"""

from datetime import datetime
from pathlib import PurePosixPath

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.backups import InspectableCopy
from holdfast.core.contract.sql import WalTerms
from holdfast.core.contract.task import Task
from holdfast.engines.backup.pgbackrest.build import PROGRAM, UPKEEP_UNIT, local_databases
from holdfast.engines.backup.pgbackrest.spec import repositories_served
from holdfast.engines.backup.tasks import backup_task, open_copy_task, partial_restore_task, restore_test_task


def back_up(contexts: tuple[Context, ...], requested_at: datetime) -> tuple[Task, ...]:
    """Return the tasks that make a full backup into every repository."""
    reason = "the data is copied from a replica if there is one"
    tasks = []
    for context in contexts:
        repositories = repositories_served(context.spec, context.layer, context.host.name)
        if repositories and context.bindings_of(WalTerms):
            locations = " and ".join(repository.location for repository in repositories)
            description = f"full backup of every database to {locations}"
            tasks.append(backup_task(context.member, (PROGRAM, "run"), description, reason, requested_at))
    return tuple(tasks)


def start_due(context: Context) -> tuple[str, ...] | None:
    """Return the command that makes any due backups now; None if this host makes no backups."""
    repositories = repositories_served(context.spec, context.layer, context.host.name)
    makes_backups = repositories and context.bindings_of(WalTerms)
    return ("systemctl", "start", "--no-block", UPKEEP_UNIT) if makes_backups else None


def plan_restore_test(context: Context, requested_at: datetime) -> Task | None:
    """Return the task that runs a restore test on this host; None if the host has no database."""
    if not local_databases(context):
        return None
    return restore_test_task(context.member, (PROGRAM, "prove-now"), "the database", requested_at)


def restore_part(
    context: Context, database: str, target: tuple[str, ...], part: tuple[str, ...], requested_at: datetime
) -> Task | None:
    """Return the task that restores a part of the server ``database``; None if it is not on this host.

    ``part`` holds the name of a database in that server, optionally followed by the name of a table.
    """
    if not _find_local_server(context, database):
        return None
    # "give" is the subcommand for a partial restore. The probe reports the time of the last one under this key.
    finished_at_key = f"given of {database}"
    argv = (PROGRAM, "give", database, *target, "--part", *part)
    return partial_restore_task(context.member, argv, part, database, finished_at_key, requested_at)


def open_copy(
    context: Context, database: str, target: tuple[str, ...], requested_at: datetime
) -> InspectableCopy | None:
    """Return the task that restores a copy of the server ``database``, and the command that connects to the copy.

    Returns None if the server does not run on this host.
    """
    if not (terms := _find_local_server(context, database)):
        return None
    argv = (PROGRAM, "open", database, *target)
    task = open_copy_task(context.member, argv, database, f"copy of {database}", requested_at)
    socket_folder = f"{terms.socket_folder}/{PurePosixPath(terms.data_folder).name}-copy"
    return InspectableCopy(task, ("runuser", "-u", terms.system_user, "--", "psql", "-h", socket_folder))


def dump(context: Context, database: str, target: tuple[str, ...], name: str) -> tuple[str, ...] | None:
    """Return the command that restores the server ``database`` to ``target``, and dumps its database ``name``.

    Only a copy is restored; production is not touched. Returns None if the server does not run on this host.
    """
    return (PROGRAM, "dump", database, *target, "--part", name) if _find_local_server(context, database) else None


def _find_local_server(context: Context, database: str) -> WalTerms | None:
    """Return the folders and system user of the server ``database``; None if it does not run on this host."""
    bindings = local_databases(context)
    return next((binding.offer.terms for binding in bindings if binding.server.component == database), None)
