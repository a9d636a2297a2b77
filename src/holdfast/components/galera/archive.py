"""Backups and binlog archiving on a host: the units, and an operator's tasks."""

import json
from collections.abc import Iterable
from datetime import datetime
from functools import partial
from typing import Any

from holdfast.components.galera.names import (
    ARCHIVE_TIMER,
    ARCHIVE_UNIT,
    BACKUP_UNIT,
    COPY_SOCKET,
    PROOF_TIMER,
    PROOF_UNIT,
    SEED_PATH,
    SEED_UNIT,
    SEED_WANTED,
    SEEDED,
    USER,
    tool,
)
from holdfast.model.backup import Backups, Copy, Inventory, full_backup, listing_options, time_of
from holdfast.model.backup_schedule import restore_test_calendar
from holdfast.model.backup_tasks import backup_task, open_copy_task, partial_restore_task, restore_test_task
from holdfast.model.component import Context
from holdfast.model.parts import File, Part, Step, running_unit
from holdfast.model.probes import Output
from holdfast.model.site_state import STANDBY
from holdfast.model.storage import BackupOptions, folder_of
from holdfast.model.task import Task
from holdfast.model.templates import render
from holdfast.model.terms import StoreTerms

UNITS = "/etc/systemd/system"


def store_of(context: Context) -> StoreTerms | None:
    """Return what keeps the backups of this host, if anything does."""
    return next((each.offer.terms for each in context.bound(StoreTerms)), None)


def archive_units(context: Context) -> Iterable[Part]:
    """Return the units that make backups, and test them."""
    for unit, verb in ((ARCHIVE_UNIT, "upkeep"), (BACKUP_UNIT, "due"), (PROOF_UNIT, "prove")):
        program = tool("restore_test", "weekly") if unit == PROOF_UNIT else tool("archive", verb)
        yield File(f"{UNITS}/{unit}", render(__package__, "archive.service.j2", program=program, verb=verb))
    schedule = BackupOptions.of(context.spec.of_kind("backup")[0]).schedule
    when = restore_test_calendar(schedule, [peer.name for peer in context.peers], context.host.name)
    for timer in (ARCHIVE_TIMER, PROOF_TIMER):
        text = render(__package__, "archive.timer.j2", when=when if timer == PROOF_TIMER else "")
        yield from running_unit(timer, text)


def seed_parts(context: Context) -> Iterable[Part]:
    """Return what gives a database without data those of its backups, and tells the operator so, once."""
    program = tool("seed", *(filter(None, (STANDBY, folder_of(context.spec.other))) if context.spec.sites else ()))
    yield File(f"{UNITS}/{SEED_UNIT}", render(__package__, "seed.service.j2", program=program))
    text = render(__package__, "seed.path.j2", wanted=SEED_WANTED)
    yield from running_unit(SEED_PATH, text)
    # Due from the first question on: a plan must not go stale because the data have arrived meanwhile.
    is_told = ("test", "!", "-e", SEEDED, "-a", "!", "-e", SEED_WANTED)
    yield Step("tell what the backups had", ("sh", "-c", '[ ! -e "$0" ] || { cat "$0"; rm "$0"; }', SEEDED), is_told)


def inventory(context: Context, thorough: bool, folder: str = "") -> Inventory:
    """Ask a member what all repositories have."""
    read = partial(read_inventory, context.member.component)
    expected = frozenset([context.member.component] if store_of(context) else [])
    return Inventory(tool("archive", "list", *listing_options(thorough, folder)), read, expected)


def read_inventory(database: str, output: Output) -> tuple[Backups, ...]:
    """Read what each repository has."""
    if output.exit_code:
        return ()
    return tuple(_backups(database, each) for each in json.loads(output.stdout))


def _backups(database: str, answer: dict[str, Any]) -> Backups:
    made = tuple(map(full_backup, answer["backups"]))
    return Backups(
        database,
        answer["place"],
        made,
        newest=time_of(answer["newest"]) if made else None,
        gaps=tuple((time_of(begin), time_of(end)) for begin, end in answer["gaps"]),
        proven=time_of(answer["proven"]) if answer["proven"] else None,
        problem=answer["problem"],
        is_cut=answer.get("is_cut", False),
        fault=answer.get("fault", ""),
    )


# Tasks


def back_up(contexts: tuple[Context, ...], asked: datetime) -> tuple[Task, ...]:
    """Have one member make a backup into every repository."""
    able = [context for context in contexts if store_of(context)]
    if not able:
        return ()
    # Corrupt members come first, and then the writer: a backup blocks its commits while a slow repository takes the
    # last files.
    one = able[-1]
    store = store_of(one)
    what = f"backup of all data of {one.layer.name} to {' and '.join(store.places if store else ())}"
    why = f"{one.host.name} copies its own data while it serves; what a repository has already is not stored twice"
    return (backup_task(one.member, tool("archive", "run"), what, why, asked),)


def start_due(context: Context) -> tuple[str, ...] | None:
    """Start the timer's unit now, if this host has it. The archivist goes on to a backup if one is due."""
    return ("systemctl", "start", "--no-block", ARCHIVE_UNIT) if store_of(context) else None


def prove(context: Context, asked: datetime) -> Task | None:
    """Restore a backup beside the database of this host, and read all of it."""
    if not store_of(context):
        return None
    return restore_test_task(context.member, tool("restore_test", "now"), context.layer.name, asked)


def restore_part(
    context: Context, database: str, target: tuple[str, ...], part: tuple[str, ...], asked: datetime
) -> Task | None:
    """Restore a table or a database into the running one."""
    if database != context.member.component or not store_of(context):
        return None
    names = (*part, "") if len(part) == 1 else part
    argv = tool("partial_restore", *target, *names)
    return partial_restore_task(context.member, argv, part, context.layer.name, "given", asked)


def open_copy(context: Context, database: str, target: tuple[str, ...], asked: datetime) -> Copy | None:
    """Restore a copy beside the database of this host, and let it run for people."""
    if database != context.member.component or not store_of(context):
        return None
    task = open_copy_task(context.member, tool("restored_copy", *target), context.layer.name, "opened", asked)
    return Copy(task, ("runuser", "-u", USER, "--", "mariadb", f"--socket={COPY_SOCKET}"))


def dump(context: Context, database: str, target: tuple[str, ...], name: str) -> tuple[str, ...] | None:
    """Print one database from the backups."""
    return tool("dump", *target, name) if database == context.member.component and store_of(context) else None
