"""The inventory of file backups in the repositories."""

import json
from collections.abc import Mapping
from typing import Any

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.backups import (
    Backup,
    BackupListing,
    Inventory,
    from_unix_time,
    listing_options,
    parse_full_backup,
)
from holdfast.core.contract.kinds import KeptFilesTerms
from holdfast.core.contract.probes import Output
from holdfast.engines.backup.restic.build import PROGRAM


def inventory(context: Context, _thorough: bool, folder: str = "") -> Inventory:
    """Return the query that lists the backups in all repositories that a member reaches.

    Each site has its own folder in the off-site storages. Pass another site's ``folder`` to list that site's backups.
    """
    applications = (binding.offer.terms for binding in context.bindings_of(KeptFilesTerms))
    set_names = frozenset(
        _backup_set_name(terms.application, context.host.name) for terms in applications if terms.folders
    )
    return Inventory((PROGRAM, "list", *listing_options(thorough=False, folder=folder)), read_inventory, set_names)


def _backup_set_name(application: str, host: str) -> str:
    return f"files of {application} on {host}"


def read_inventory(output: Output) -> tuple[BackupListing, ...]:
    """Parse the output of `restic-files list` into one entry per repository, application and host.

    A repository without backups gets an empty entry for each application and host found in the other repositories.
    """
    if output.exit_code:
        return ()
    listings = json.loads(output.stdout)
    entries = [entry for listing in listings for entry in _parse_repository_listing(listing)]
    empty_listings = [listing for listing in listings if not listing["backups"]]
    for name in {entry.database for entry in entries}:
        entries += [BackupListing(name, listing["place"], problem=listing["error"]) for listing in empty_listings]
    return tuple(entries)


def _parse_repository_listing(listing: Mapping[str, Any]) -> tuple[BackupListing, ...]:
    """Parse the listing of one application in one repository into one entry per host.

    The key "place" holds the repository's name, and "proven" the time of its last successful verification.
    """
    verified_at = from_unix_time(listing["proven"]) if listing["proven"] else None
    backups_by_name: dict[str, list[Backup]] = {}
    newest_backup_problems = {}
    for backup in listing["backups"]:
        name = _backup_set_name(backup["application"], backup["host"])
        backups_by_name.setdefault(name, []).append(parse_full_backup(backup))
        newest_backup_problems[name] = f"backup {backup['id']} {backup['fault']}" if backup.get("fault") else ""
    return tuple(
        BackupListing(
            name,
            listing["place"],
            tuple(backups),
            # Files can be restored up to the start of the newest backup, or the end of the oldest if that is later.
            restorable_until=max(backups[-1].begun, backups[0].ended),
            tested_at=verified_at,
            problem=listing["error"],
            newest_backup_problem=newest_backup_problems[name],
        )
        for name, backups in backups_by_name.items()
    )
