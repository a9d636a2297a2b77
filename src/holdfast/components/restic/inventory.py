"""What the places have of files."""

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from holdfast.components.restic.build import PROGRAM
from holdfast.model.backup import Backup, Backups, Inventory
from holdfast.model.component import Context
from holdfast.model.probes import Output


def inventory(_context: Context, _thorough: bool) -> Inventory:
    """Ask a member for all places that it reaches."""
    return Inventory((PROGRAM, "list"), read_inventory)


def read_inventory(output: Output) -> tuple[Backups, ...]:
    """Read what each place has of the files of each application on each host."""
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
    proven = _time(place["proven"]) if place["proven"] else None
    found: dict[str, list[Backup]] = {}
    for each in place["backups"]:
        made = Backup(
            each["id"],
            "full",
            _time(each["begun"]),
            _time(each["ended"]),
            each["data_bytes"],
            each["stored_bytes"],
        )
        found.setdefault(f"files of {each['application']} on {each['host']}", []).append(made)
    # The first one alone covers the moment at which it ended, no more.
    return tuple(
        Backups(
            name,
            place["place"],
            tuple(made),
            max(made[-1].begun, made[0].ended),
            proven=proven,
            problem=place["error"],
        )
        for name, made in found.items()
    )


def _time(seconds: float) -> datetime:
    return datetime.fromtimestamp(seconds, UTC)
