"""List the backups in the repositories."""

import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from holdfast.config.options.storage import repositories
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.backups import Backup, BackupListing, Inventory, from_unix_time, listing_options
from holdfast.core.contract.probes import Output
from holdfast.core.contract.sql import WalTerms
from holdfast.engines.backup.pgbackrest.build import PROGRAM

KINDS = {"full": "full", "diff": "differential", "incr": "incremental"}


def inventory(context: Context, thorough: bool, folder: str = "") -> Inventory:
    """Return the command that lists the backups in all reachable repositories, and the parser for its output.

    With ``thorough``, a leader also checks that new WAL arrives. ``folder`` selects another site's off-site backups.
    """
    locations = {repository.number: repository.location for repository in repositories(context.spec, context.layer)}
    argv = (PROGRAM, "list", *listing_options(thorough, folder))
    stanzas = frozenset(database.server.component for database in context.bindings_of(WalTerms))
    return Inventory(argv, lambda output: read_inventory(output, locations), stanzas)


def read_inventory(output: Output, locations: Mapping[int, str]) -> tuple[BackupListing, ...]:
    """Parse the listing into one entry for each database and repository.

    ``locations`` has the host or storage of each repository, by its number.
    """
    if output.exit_code:
        return ()
    listings = []
    for entry in json.loads(output.stdout):
        number = entry["repository"]
        # A repository that was removed from the cluster file is missing from ``locations``. Servers still report it
        # until that change is applied.
        location = locations.get(number, f"repo{number}")
        listings.append(replace(_parse_listing(entry, location), repository_number=number))
    return tuple(listings)


def _parse_listing(entry: dict[str, Any], location: str) -> BackupListing:
    backups = tuple(_parse_backup(backup) for backup in entry["backups"])
    tested_at = from_unix_time(entry["proven"]) if entry.get("proven") else None
    if not backups:
        return BackupListing(entry["stanza"], location, tested_at=tested_at, problem=entry["error"])
    # A gap is a period that cannot be restored because WAL is missing. It stays open, with an end of 0, until a later
    # backup is made. Recovery stops at the start of an open gap, but can always reach the end of the oldest backup.
    open_gap_starts = [begin for begin, end in entry["gaps"] if not end]
    archived_until = min([entry["newest"], *open_gap_starts])
    gaps = tuple((from_unix_time(begin), from_unix_time(end)) for begin, end in entry["gaps"] if end)
    restorable_until = max(from_unix_time(archived_until), backups[0].ended)
    return BackupListing(
        database=entry["stanza"],
        location=location,
        backups=backups,
        restorable_until=restorable_until,
        gaps=gaps,
        tested_at=tested_at,
        problem=entry["error"],
        ends_at_gap=bool(open_gap_starts),
        newest_backup_problem=entry.get("fault", ""),
    )


def _parse_backup(entry: dict[str, Any]) -> Backup:
    started_at, ended_at = (from_unix_time(entry["timestamp"][key]) for key in ("start", "stop"))
    size_bytes, stored_bytes = entry["info"]["size"], entry["info"]["repository"]["delta"]
    return Backup(entry["label"], KINDS[entry["type"]], started_at, ended_at, size_bytes, stored_bytes)
