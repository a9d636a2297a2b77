"""What the repositories have."""

import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from holdfast.components.pgbackrest.build import PROGRAM
from holdfast.model.backup import Backup, Backups, Inventory, listing_options, time_of
from holdfast.model.component import Context
from holdfast.model.probes import Output
from holdfast.model.sql import WalTerms
from holdfast.model.storage import repositories

KINDS = {"full": "full", "diff": "differential", "incr": "incremental"}


def inventory(context: Context, thorough: bool, folder: str = "") -> Inventory:
    """Ask a member for all repositories that it reaches."""
    places = {each.number: each.place for each in repositories(context.spec, context.layer)}
    argv = (PROGRAM, "list", *listing_options(thorough, folder))
    stanzas = frozenset(each.server.component for each in context.bound(WalTerms))
    return Inventory(argv, lambda output: read_inventory(output, places), stanzas)


def read_inventory(output: Output, places: Mapping[int, str]) -> tuple[Backups, ...]:
    """Read what each repository says of each database; ``places``: where they are, by their numbers."""
    if output.exit_code:
        return ()
    # Until an edit of the file is applied, servers may have more repositories.
    found = ((each["repository"], each) for each in json.loads(output.stdout))
    return tuple(
        replace(_backups(each, places.get(number, f"repo{number}")), number=number) for number, each in found
    )


def _backups(answer: dict[str, Any], place: str) -> Backups:
    made = tuple(_backup(each) for each in answer["backups"])
    proven = time_of(answer["proven"]) if answer.get("proven") else None
    if not made:
        return Backups(answer["stanza"], place, proven=proven, problem=answer["error"])
    # What came after a gap that no backup has closed yet cannot be reached; the backup before it always can.
    newest = min([answer["newest"], *(begin for begin, end in answer["gaps"] if not end)])
    gaps = tuple((time_of(begin), time_of(end)) for begin, end in answer["gaps"] if end)
    until, is_cut = max(time_of(newest), made[0].ended), len(gaps) < len(answer["gaps"])
    fault = answer.get("fault", "")
    return Backups(answer["stanza"], place, made, until, gaps, proven, answer["error"], is_cut, fault=fault)


def _backup(answer: dict[str, Any]) -> Backup:
    begun, ended = answer["timestamp"]["start"], answer["timestamp"]["stop"]
    stored = answer["info"]["repository"]["delta"]
    return Backup(
        answer["label"], KINDS[answer["type"]], time_of(begun), time_of(ended), answer["info"]["size"], stored
    )
