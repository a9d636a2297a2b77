"""What the repositories have of files."""

import json
from collections.abc import Mapping
from typing import Any

from holdfast.components.restic.build import PROGRAM
from holdfast.model.backup import Backup, Backups, Inventory, full_backup, listing_options, time_of
from holdfast.model.component import Context
from holdfast.model.probes import Output
from holdfast.model.terms import KeptFilesTerms


def inventory(context: Context, _thorough: bool, folder: str = "") -> Inventory:
    """Ask a member for all repositories that it reaches."""
    kept = (each.offer.terms for each in context.bound(KeptFilesTerms))
    expected = frozenset(_name(each.application, context.host.name) for each in kept if each.folders)
    return Inventory((PROGRAM, "list", *listing_options(False, folder)), read_inventory, expected)


def _name(application: str, host: str) -> str:
    return f"files of {application} on {host}"


def read_inventory(output: Output) -> tuple[Backups, ...]:
    """Read what each repository has of the files of each application on each host."""
    if output.exit_code:
        return ()
    places = [(place, _backups(place)) for place in json.loads(output.stdout)]
    names = {each.database for _, found in places for each in found}
    silent = (
        Backups(name, place["place"], problem=place["error"])
        for name in names
        for place, found in places
        if not found
    )
    return (*(each for _, found in places for each in found), *silent)


def _backups(place: Mapping[str, Any]) -> tuple[Backups, ...]:
    proven = time_of(place["proven"]) if place["proven"] else None
    found: dict[str, list[Backup]] = {}
    faults = {}
    for backup in place["backups"]:
        name = _name(backup["application"], backup["host"])
        found.setdefault(name, []).append(full_backup(backup))
        faults[name] = f"backup {backup['id']} {backup['fault']}" if backup.get("fault") else ""
    # The first one alone covers the moment at which it ended, no more.
    return tuple(
        Backups(
            name,
            place["place"],
            tuple(made),
            max(made[-1].begun, made[0].ended),
            proven=proven,
            problem=place["error"],
            fault=faults[name],
        )
        for name, made in found.items()
    )
