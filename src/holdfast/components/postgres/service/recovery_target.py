"""Finds the recovery target: postgres-tool recovery_target FACTS latest|undo|before-drop|TIME (ISO 8601) HOST…

HOST…: the members at this site. latest@FOLDER and TIME@FOLDER mean another site's backups.
Prints a JSON list of `RestoreNote`: first a restore that was begun with the same argument, then a new one.
"""

import json
import math
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.dcs import DcsError
from holdfast.host.errors import Failed
from holdfast.host.waiting import FOREVER
from holdfast.model.site_state import KEPT, Term

from .dcs import Dcs
from .dropped_tables import last_drop
from .facts import Facts, read_facts
from .lineage import HEARTBEATS, SAVED_HEARTBEATS, Heartbeat, lineage_options, parse_heartbeats
from .recovery import fork_in
from .restore_note import RestoreNote
from .sessions import SUPERUSER, environment_of, psql, run

# The last segment of a timeline that a failover has ended is archived only as the first one of the next.
LAST_SEGMENT_S = 60.0


def main(path: str, wanted: str, *hosts: str) -> None:
    """Print the notes. Raises Failed, DcsError."""
    facts = read_facts(path)
    if not facts.archive:
        raise Failed("this database has no backups: add backup: {} under layers, and apply")
    dcs = Dcs(facts)
    found = choices(facts, wanted, dcs.pending_restore(), dcs.past_restores(), hosts)
    print(json.dumps([each.as_data() for each in found]))


def choices(
    facts: Facts, wanted: str, pending: RestoreNote | None, past: Sequence[RestoreNote], hosts: Sequence[str] = ()
) -> list[RestoreNote]:
    """Return the restores that the operator may mean, given the unfinished one and the past ones. Raises Failed."""
    if pending and not pending.leads:
        if wanted == "undo":
            return [replace(pending, given_up=True)]
        if wanted == pending.wanted:
            return [pending]
        # The cluster is half restored: only the first attempt knew the former leader and its timeline.
        new = new_note(facts, wanted, past, hosts)
        return [
            replace(
                new,
                host=pending.host,
                former=pending.former,
                before=pending.before,
                irreversible=pending.irreversible,
            )
        ]
    begun = [each for each in past[-1:] if each.wanted == wanted]
    try:
        # While a note is pending, only the member that it names has the right data.
        return [*begun, replace(new_note(facts, wanted, past, hosts), irreversible=True if pending else None)]
    except Failed:
        if not begun:
            raise
        return begun


def new_note(facts: Facts, wanted: str, past: Sequence[RestoreNote], hosts: Sequence[str] = ()) -> RestoreNote:
    """Return the note of a new restore. Raises Failed if there is no such recovery target."""
    note = RestoreNote(wanted, since=datetime.now(UTC).isoformat())
    if "@" in wanted:
        return from_other_site(facts, note, hosts)
    beats = heartbeats(facts) if hosts else []
    known_beats = beats or saved_heartbeats(facts)
    lineage_at = partial(lineage_options, known_beats)
    if wanted == "latest":
        return replace(note, to=("latest", *lineage_at(math.inf)))
    if not known_beats and have_sites_switched():
        raise Failed(
            "the present data are gone, so backups of a timeline that a site switch has abandoned cannot be "
            "recognised: put the other site in charge. Without it, run holdfast restore --latest first"
        )
    if wanted == "before-drop":
        # The dead catalogue rows with the names must be in the files.
        try_sql(facts, "postgres", "CHECKPOINT")
        drop = last_drop(Path(facts.data), f"{facts.programs}/pg_waldump", partial(table_names, facts))
        if drop is None:
            raise Failed("no dropped table or database was found in the WAL on the server: give the time with --to")
        lineage = lineage_at(datetime.fromisoformat(f"{drop.at}+00:00").timestamp())
        return replace(note, to=("lsn", drop.before, *lineage), at=f"{drop.at}+00:00", what=drop.what)
    abandoned = [(datetime.fromisoformat(each.until), each.before or 0) for each in past if each.until]
    if wanted == "undo" and not abandoned:
        raise Failed("nothing was restored here yet, so there is nothing to undo")
    at = (abandoned[-1][0] if wanted == "undo" else datetime.fromisoformat(wanted)).astimezone(UTC)
    # A time before a restore lies on the timeline that the restore has abandoned.
    timeline = next((timeline for until, timeline in abandoned if until >= at), 0)
    if hosts and not timeline:
        # PostgreSQL would look for the latest only up to the first number that the other site has used.
        own = {number: until_s for number, host, until_s in beats if host in hosts}
        timeline = timeline_at(at.timestamp(), own)
    note = to_time(note, at)
    lineage = () if any(has_discarded(restore, at) for restore in past) else lineage_at(at.timestamp())
    return replace(note, to=(*note.to, *lineage), timeline=timeline)


def have_sites_switched() -> bool:
    """Tell whether the cluster has two sites, and another one was in charge before. Raises Malformed."""
    return Path(KEPT).exists() and records.read(Term, Path(KEPT)).number > 1


def has_discarded(restore: RestoreNote, at: datetime) -> bool:
    """Tell whether a past restore may have discarded the data of a time. They may be asked for, as --undo does."""
    is_before_end = bool(restore.until and at <= datetime.fromisoformat(restore.until))
    return is_before_end and (not restore.at or datetime.fromisoformat(restore.at) < at)


def to_time(note: RestoreNote, at: datetime) -> RestoreNote:
    """Return a note with a time in UTC as its recovery target."""
    return replace(note, to=("time", f"{at:%Y-%m-%d %H:%M:%S.%f}+00"), at=at.isoformat())


def from_other_site(facts: Facts, note: RestoreNote, hosts: Sequence[str]) -> RestoreNote:
    """Return a note with its target in another site's backups. Raises Failed.

    Only a timeline that has led to the present data is followed. A site that was given up may have begun others,
    under numbers that mean another history here: pg_rewind would then leave replicas with a mixture of both.
    """
    wanted, _, folder = note.wanted.partition("@")
    archived = commands.output((facts.archive, "timelines", facts.data, "--from", folder), FOREVER).split()
    beats = heartbeats(facts)
    theirs = their_timelines(beats, hosts, set(map(int, archived)))
    if not theirs:
        way = "if it is down, bring it back first: holdfast restore --latest"
        raise Failed(f"the database knows of no time when that site was in charge; {way}")
    at = None if wanted == "latest" else datetime.fromisoformat(wanted).astimezone(UTC)
    note = to_time(note, at) if at else replace(note, to=("latest",))
    timeline = timeline_at(at.timestamp() if at else math.inf, theirs) or max(theirs)
    fork = fork_in(Path(facts.data, "pg_wal", f"{timeline:08X}.history"))
    lineage = lineage_options(beats, min(at.timestamp() if at else math.inf, theirs[timeline]))
    return replace(note, to=(*note.to, "--from", folder, *lineage), timeline=timeline, fork=fork)


def their_timelines(
    beats: Iterable[tuple[int, str, float]], hosts: Sequence[str], archived: set[int]
) -> dict[int, float]:
    """Return until when each timeline of another site was written, given those that its folder has ``archived``.

    The writer alone does not tell: it may have been removed from this site, or belong to a third one.
    """
    return {number: until_s for number, host, until_s in beats if host not in hosts and number in archived}


def heartbeats(facts: Facts) -> list[Heartbeat]:
    """Return the timelines that led to the present data, with who wrote each until when; none without two sites."""
    return parse_heartbeats(try_sql(facts, "postgres", HEARTBEATS))


def saved_heartbeats(facts: Facts) -> list[Heartbeat]:
    """Return the heartbeats of a server that is down. The time of the last one is only when its timeline began."""
    path = Path(facts.data, SAVED_HEARTBEATS)
    return parse_heartbeats(run("cat", path).stdout) if path.exists() else []


def timeline_at(at_s: float, ends_s: Mapping[int, float]) -> int:
    """Return the first of some timelines whose archived WAL leads to a time; 0 if all ended before it."""
    later = sorted(number for number, end_s in ends_s.items() if end_s >= at_s)
    return next((each for each in later if ends_s[each] >= at_s + LAST_SEGMENT_S), max(later, default=0))


def table_names(facts: Facts, database: str, relations: Iterable[str]) -> list[str]:
    """Return the names of those relations that are tables; none if the server is down. All are given as OIDs."""
    name = try_sql(facts, "postgres", f"SELECT datname FROM pg_database WHERE oid = {database}")  # noqa: S608
    among = f"oid IN ({', '.join(relations)})"
    query = f"SELECT relname FROM pg_class WHERE relkind = 'r' AND relname !~ '^pg_' AND {among}"  # noqa: S608
    return try_sql(facts, name or "postgres", query).splitlines()


def try_sql(facts: Facts, database: str, text: str) -> str:
    """Return what a statement of the superuser prints; "" if it fails."""
    with suppress(Failed):
        # A checkpoint may be long; the operator's side has a timeout.
        return psql(facts.programs, ("-p", str(facts.port), "-d", database), text, FOREVER, environment_of(SUPERUSER))
    return ""


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (Failed, DcsError) as error:
        sys.exit(str(error))
