"""Backups and binlog archiving on a host: the units, and the operator's tasks."""

import json
from collections.abc import Iterable
from datetime import datetime
from functools import partial
from typing import Any

from holdfast.config.options.storage import BackupOptions, offsite_folder_of
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.backups import (
    BackupListing,
    InspectableCopy,
    Inventory,
    from_unix_time,
    listing_options,
    parse_full_backup,
)
from holdfast.core.contract.hooks.site_state import STANDBY
from holdfast.core.contract.kinds import StoreTerms
from holdfast.core.contract.parts import Directory, File, Part, Step, running_unit
from holdfast.core.contract.probes import Output
from holdfast.core.contract.task import Task
from holdfast.core.contract.templates import render
from holdfast.engines.backup.schedule import restore_test_calendar
from holdfast.engines.backup.tasks import backup_task, open_copy_task, partial_restore_task, restore_test_task
from holdfast.engines.database.mariadb.names import own_names

UNITS = "/etc/systemd/system"


def find_store_terms(context: Context) -> StoreTerms | None:
    """Return the program and the repositories with which this host stores backups; None without backups."""
    return next((binding.offer.terms for binding in context.bindings_of(StoreTerms)), None)


def backup_parts(context: Context) -> Iterable[Part]:
    """Yield the parts that archive the binlog, make backups and test them; none if the database has no backups."""
    if not find_store_terms(context):
        return
    names = own_names(context)
    yield Directory(names.archive_state)
    for unit, verb, program in (
        (names.archive_unit, "upkeep", names.tool_argv("archive", "upkeep")),
        (names.backup_unit, "due", names.tool_argv("archive", "due")),
        (names.test_unit, "prove", names.tool_argv("restore_test", "weekly")),
    ):
        yield File(f"{UNITS}/{unit}", render(__package__, "archive.service.j2", program=program, verb=verb))
    schedule = BackupOptions.of(context.spec.of_kind("backup")[0]).schedule
    calendar = restore_test_calendar(schedule, [peer.name for peer in context.peers], context.host.name)
    yield from running_unit(names.archive_timer, render(__package__, "archive.timer.j2", when=""))
    yield from running_unit(names.test_timer, render(__package__, "archive.timer.j2", when=calendar))
    yield from _seed_parts(context)


def _seed_parts(context: Context) -> Iterable[Part]:
    """Yield the units that seed an empty database (fill it from its backups), and a step that prints the outcome."""
    site_arguments = (STANDBY, offsite_folder_of(context.spec.other_site)) if context.spec.sites else ()
    names = own_names(context)
    program = names.tool_argv("seed", *filter(None, site_arguments))
    service_text = render(__package__, "seed.service.j2", program=program, runtime_name=names.seed_runtime_name)
    yield File(f"{UNITS}/{names.seed_unit}", service_text)
    path_unit_text = render(__package__, "seed.path.j2", wanted=names.seed_wanted)
    yield from running_unit(names.seed_path_unit, path_unit_text)
    # The seed unit leaves its outcome in a message file, which this step prints and deletes. The step is planned even
    # while the unit is still running. Otherwise the plan would become outdated as soon as the unit ends.
    nothing_to_print = ("test", "!", "-e", names.seed_message_file, "-a", "!", "-e", names.seed_wanted)
    print_message = ("sh", "-c", '[ ! -e "$0" ] || { cat "$0"; rm "$0"; }', names.seed_message_file)
    of_layer = f" of {names.layer}" if names.layer else ""
    yield Step(f"report what was restored from the backups{of_layer}", print_message, unless=nothing_to_print)


def inventory(context: Context, thorough: bool, folder: str = "") -> Inventory:
    """Return the command that lists the backups in all repositories, with its parser.

    With ``thorough``, the command archives the binlog first. ``folder`` selects the backups of another site.
    """
    parser = partial(read_inventory, context.member.component)
    expected_databases = frozenset([context.member.component] if find_store_terms(context) else [])
    argv = own_names(context).tool_argv("archive", "list", *listing_options(thorough, folder))
    return Inventory(argv, parser, expected_databases)


def read_inventory(database: str, output: Output) -> tuple[BackupListing, ...]:
    """Parse the list of backups in each repository."""
    if output.exit_code:
        return ()
    return tuple(_parse_listing(database, listing) for listing in json.loads(output.stdout))


def _parse_listing(database: str, listing: dict[str, Any]) -> BackupListing:
    """Parse the result of `describe_repository` in `service/archive.py`, which explains the keys."""
    full_backups = tuple(map(parse_full_backup, listing["backups"]))
    return BackupListing(
        database,
        listing["place"],
        full_backups,
        restorable_until=from_unix_time(listing["newest"]) if full_backups else None,
        gaps=tuple((from_unix_time(begin), from_unix_time(end)) for begin, end in listing["gaps"]),
        tested_at=from_unix_time(listing["proven"]) if listing["proven"] else None,
        problem=listing["problem"],
        ends_at_gap=listing.get("is_cut", False),
        newest_backup_problem=listing.get("fault", ""),
    )


# Tasks


def back_up(contexts: tuple[Context, ...], requested_at: datetime) -> tuple[Task, ...]:
    """Return the task in which one member makes a backup to every repository."""
    candidates = [context for context in contexts if find_store_terms(context)]
    if not candidates:
        return ()
    # The contexts list corrupt members first, then the writer, then the replicas, so the last one is the best choice.
    # The writer is avoided because a backup there blocks commits while a slow repository receives the last files.
    chosen = candidates[-1]
    store = find_store_terms(chosen)
    description = f"backup of all data of {chosen.layer.name} to {' and '.join(store.repositories if store else ())}"
    explanation = (
        f"{chosen.host.name} copies its data while it keeps serving; repositories store unchanged data only once"
    )
    argv = own_names(chosen).tool_argv("archive", "run")
    return (backup_task(chosen.member, argv, description, explanation, requested_at),)


def start_due(context: Context) -> tuple[str, ...] | None:
    """Return the command that starts the archive unit now, if this host has it. The unit starts any due backup."""
    if not find_store_terms(context):
        return None
    return ("systemctl", "start", "--no-block", own_names(context).archive_unit)


def make_restore_test_task(context: Context, requested_at: datetime) -> Task | None:
    """Return the task of a restore test, which restores a backup beside this host's database and reads all of it."""
    if not find_store_terms(context):
        return None
    argv = own_names(context).tool_argv("restore_test", "now")
    return restore_test_task(context.member, argv, context.layer.name, requested_at)


def restore_part(
    context: Context, engine: str, target: tuple[str, ...], part: tuple[str, ...], requested_at: datetime
) -> Task | None:
    """Return the task that restores one table or database into the running cluster.

    Returns None unless ``engine`` names this engine. ``part`` is the name of a MariaDB database,
    optionally followed by the name of a table. If a table is named, the database's name may be empty.
    """
    if engine != context.member.component or not find_store_terms(context):
        return None
    database_and_table = (*part, "") if len(part) == 1 else part
    argv = own_names(context).tool_argv("partial_restore", *target, *database_and_table)
    # The health probe reports the time of the last partial restore under the key "given".
    return partial_restore_task(context.member, argv, part, context.layer.name, "given", requested_at)


def open_copy(
    context: Context, engine: str, target: tuple[str, ...], requested_at: datetime
) -> InspectableCopy | None:
    """Return the task that starts a restored copy beside this host's database, and the command to connect to it."""
    if engine != context.member.component or not find_store_terms(context):
        return None
    # The health probe reports the time at which the last copy was opened under the key "opened".
    names = own_names(context)
    task = open_copy_task(
        context.member, names.tool_argv("restored_copy", *target), context.layer.name, "opened", requested_at
    )
    socket_option = f"--socket={names.data}/.copies/open/socket"
    return InspectableCopy(task, ("runuser", "-u", names.user, "--", "mariadb", socket_option))


def dump(context: Context, engine: str, target: tuple[str, ...], name: str) -> tuple[str, ...] | None:
    """Return the command that dumps the database ``name`` from the backups; None if ``engine`` is another engine."""
    if engine != context.member.component or not find_store_terms(context):
        return None
    return own_names(context).tool_argv("dump", *target, name)
