"""Find the recovery target: postgres-tool recovery_target FACTS latest|undo|before-drop|TIME (ISO 8601) HOST…

The HOST arguments are the members at this site. The targets latest@FOLDER and TIME@FOLDER lie in the backups that
another site keeps in FOLDER. The target `undo` cancels an unfinished restore. If there is none, `undo` stands
for the time at which the last restore was completed.

The program prints a JSON list of `RestoreRecord`. If a restore was already begun with the same target, its record
comes first, so that it can be resumed. The record of a new restore may follow.

With two sites, the leader regularly writes a *heartbeat*: a row with its timeline, its host and the time. The
*lineage* options, which are derived from the heartbeats, let a restore check that it has followed the right WAL.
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
from typing import NamedTuple

from holdfast.core.contract.hooks.site_state import TERM_FILE, Term
from holdfast.host import commands, records
from holdfast.host.dcs import DcsError
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER

from .dcs import Dcs
from .dropped_tables import find_last_drop
from .facts import MemberFacts, read_facts
from .lineage import HEARTBEATS_SQL, SAVED_HEARTBEATS, Heartbeat, Lineage, lineage_options, parse_heartbeats
from .recovery import read_fork_line
from .restore_note import RestoreRecord
from .sessions import SUPERUSER, psql, run, session_env

# After a failover, the old timeline's last segment is archived under the new timeline's number. So a recovery along
# the old timeline may be unable to reach its last LAST_SEGMENT_S seconds.
LAST_SEGMENT_S = 60.0


class AbandonedTimeline(NamedTuple):
    """The timeline that the cluster was on before a restore, and the time at which that restore was completed."""

    number: int
    abandoned_at: datetime


def main(facts_path: str, target: str, *hosts: str) -> None:
    """Print the candidate restores as JSON. Raises HostError, DcsError."""
    facts = read_facts(facts_path)
    if not facts.archive_program:
        raise HostError("this database has no backups: write `backup: {}` under `layers`, and apply")
    dcs = Dcs(facts)
    restores = list_restore_choices(facts, target, dcs.pending_restore(), dcs.past_restores(), hosts)
    print(json.dumps([restore.as_data() for restore in restores]))


def list_restore_choices(
    facts: MemberFacts,
    target: str,
    pending_restore: RestoreRecord | None,
    past_restores: Sequence[RestoreRecord],
    hosts: Sequence[str] = (),
) -> list[RestoreRecord]:
    """Return the restores that ``target`` may stand for: one that can be resumed, a new one, or both.

    Raises HostError.
    """
    # ``next_leader`` is empty until a restore has been accepted or rolled back, so this restore is unfinished.
    if pending_restore and not pending_restore.next_leader:
        if target == "undo":
            return [replace(pending_restore, is_cancelled=True)]
        if target == pending_restore.requested_target:
            return [pending_restore]
        # The cluster is half restored, so the former leader and its timeline must be taken from the pending restore.
        new_restore = plan_restore(
            facts, target, past_restores, hosts, is_data_lost=bool(pending_restore.is_irreversible)
        )
        return [
            replace(
                new_restore,
                host=pending_restore.host,
                former_leader=pending_restore.former_leader,
                former_timeline=pending_restore.former_timeline,
                is_irreversible=pending_restore.is_irreversible,
            )
        ]
    resumable_restores = [restore for restore in past_restores[-1:] if restore.requested_target == target]
    try:
        new_restore = plan_restore(facts, target, past_restores, hosts)
        # If an earlier restore is still pending, only its ``next_leader`` has the right data. The new restore is then
        # marked as irreversible, which keeps the members from electing any other leader if it fails.
        return [*resumable_restores, replace(new_restore, is_irreversible=True if pending_restore else None)]
    except HostError:
        if not resumable_restores:
            raise
        return resumable_restores


def plan_restore(
    facts: MemberFacts,
    target: str,
    past_restores: Sequence[RestoreRecord],
    hosts: Sequence[str] = (),
    *,
    is_data_lost: bool = False,
) -> RestoreRecord:
    """Return the record of a new restore. Raises HostError if the recovery target does not exist.

    ``is_data_lost``: the data directory has only what a failed restore left there, whose heartbeats prove nothing.
    """
    record = RestoreRecord(target, planned_at=datetime.now(UTC).isoformat())
    if "@" in target:
        return with_other_site_target(facts, record, hosts)
    live_heartbeats = query_heartbeats(facts) if hosts else []
    known_heartbeats = live_heartbeats or ([] if is_data_lost else read_saved_heartbeats(facts))
    lineage_options_at = partial(lineage_options, known_heartbeats)
    if not known_heartbeats and have_sites_switched():
        if target == "latest":
            # The file is written only when the term changes.
            since_takeover = Lineage(took_over_at=Path(TERM_FILE).stat().st_mtime)
            return replace(record, target_args=("latest", "--lineage", records.to_json(since_takeover)))
        raise HostError(
            "this site's data is gone, so Holdfast cannot tell which backups belong to a timeline that a site switch "
            "has abandoned. Put the other site in charge; if that site is lost, run holdfast restore --latest first"
        )
    if target == "latest":
        return replace(record, target_args=("latest", *lineage_options_at(math.inf)))
    if target == "before-drop":
        # The names of dropped tables are read from dead rows in the catalogue's files, so those rows must be on disk.
        try_sql(facts, "postgres", "CHECKPOINT")
        drop = find_last_drop(Path(facts.data), f"{facts.bin_dir}/pg_waldump", partial(query_table_names, facts))
        if drop is None:
            raise HostError(
                "no dropped table or database was found in the WAL on the server: give the time with --to"
            )
        lineage = lineage_options_at(datetime.fromisoformat(f"{drop.committed_at}+00:00").timestamp())
        return replace(
            record,
            target_args=("lsn", drop.previous_lsn, *lineage),
            target_time=f"{drop.committed_at}+00:00",
            drop_description=drop.description,
        )
    abandoned_timelines = [
        AbandonedTimeline(restore.former_timeline or 0, datetime.fromisoformat(restore.accepted_at))
        for restore in past_restores
        if restore.accepted_at
    ]
    if target == "undo" and not abandoned_timelines:
        raise HostError("nothing was restored here yet, so there is nothing to undo")
    if target == "undo":
        record = replace(record, undone_restore=past_restores[-1].planned_at)
    target_time = abandoned_timelines[-1].abandoned_at if target == "undo" else datetime.fromisoformat(target)
    target_time = target_time.astimezone(UTC)
    # A time before a restore lies on the timeline that the restore has abandoned.
    timeline = next((number for number, abandoned_at in abandoned_timelines if abandoned_at >= target_time), 0)
    if hosts and not timeline:
        # The timeline must be named. PostgreSQL's search for the latest timeline ends at the first number that is
        # missing from this site's archive, and every number that the other site has used is missing there.
        this_site_ends_s = {number: end_s for number, host, end_s in live_heartbeats if host in hosts}
        timeline = find_timeline_at(target_time.timestamp(), this_site_ends_s)
    record = with_time_target(record, target_time)
    is_discarded = any(has_discarded(restore, target_time) for restore in past_restores)
    lineage = () if is_discarded else lineage_options_at(target_time.timestamp())
    return replace(record, target_args=(*record.target_args, *lineage), timeline=timeline)


def have_sites_switched() -> bool:
    """Return whether the cluster has two sites and has switched between them. Raises MalformedError."""
    return Path(TERM_FILE).exists() and records.read(Term, Path(TERM_FILE)).number > 1


def has_discarded(restore: RestoreRecord, target_time: datetime) -> bool:
    """Return whether a past restore may have discarded the data that existed at ``target_time``.

    Such a time is still a valid recovery target (--undo uses one), but the current data does not descend from it.
    """
    is_before_end = bool(restore.accepted_at and target_time <= datetime.fromisoformat(restore.accepted_at))
    return is_before_end and (not restore.target_time or datetime.fromisoformat(restore.target_time) < target_time)


def with_time_target(record: RestoreRecord, target_time: datetime) -> RestoreRecord:
    """Return a copy of ``record`` with a UTC time as its recovery target."""
    target_args = ("time", f"{target_time:%Y-%m-%d %H:%M:%S.%f}+00")
    return replace(record, target_args=target_args, target_time=target_time.isoformat())


def with_other_site_target(facts: MemberFacts, record: RestoreRecord, hosts: Sequence[str]) -> RestoreRecord:
    """Return a copy of ``record`` with its recovery target in another site's backups. Raises HostError.

    Only a timeline that is an ancestor of the current data is followed. A site that was declared lost may have begun
    further timelines, whose numbers stand for a different history at this site. pg_rewind would then leave the
    replicas with a mixture of both histories.
    """
    target, _, folder = record.requested_target.partition("@")
    timelines_argv = (facts.archive_program, "timelines", facts.data, "--from", folder)
    archived_timelines = commands.output(timelines_argv, FOREVER).split()
    timeline_heartbeats = query_heartbeats(facts)
    other_site_ends_s = find_other_site_timelines(timeline_heartbeats, hosts, set(map(int, archived_timelines)))
    if not other_site_ends_s:
        remedy = "if the database is down, bring it back first: holdfast restore --latest"
        problem = f"the database has no record that the site whose backups are in {folder} was ever in charge"
        raise HostError(f"{problem}; {remedy}")
    target_time = None if target == "latest" else datetime.fromisoformat(target).astimezone(UTC)
    record = with_time_target(record, target_time) if target_time else replace(record, target_args=("latest",))
    target_s = target_time.timestamp() if target_time else math.inf
    timeline = find_timeline_at(target_s, other_site_ends_s) or max(other_site_ends_s)
    fork_line = read_fork_line(Path(facts.data, "pg_wal", f"{timeline:08X}.history"))
    lineage = lineage_options(timeline_heartbeats, min(target_s, other_site_ends_s[timeline]))
    target_args = (*record.target_args, "--from", folder, *lineage)
    return replace(record, target_args=target_args, timeline=timeline, fork_line=fork_line)


def find_other_site_timelines(
    timeline_heartbeats: Iterable[tuple[int, str, float]], hosts: Sequence[str], archived_timelines: set[int]
) -> dict[int, float]:
    """Return the Unix time of the last heartbeat on each timeline that the other site wrote.

    Such a timeline was written by none of this site's ``hosts``, and is in ``archived_timelines``, the timelines in
    the other site's archive. Checking the host alone is not enough: the host that wrote the timeline may have been
    removed from this site since, or may belong to a third site.
    """
    return {
        number: end_s
        for number, host, end_s in timeline_heartbeats
        if host not in hosts and number in archived_timelines
    }


def query_heartbeats(facts: MemberFacts) -> list[Heartbeat]:
    """Return the last heartbeat of each timeline that led to the current data; [] if there is only one site."""
    return parse_heartbeats(try_sql(facts, "postgres", HEARTBEATS_SQL))


def read_saved_heartbeats(facts: MemberFacts) -> list[Heartbeat]:
    """Return the heartbeats that were saved to a file when the current timeline began. No server needs to run."""
    path = Path(facts.data, SAVED_HEARTBEATS)
    return parse_heartbeats(run("cat", path).stdout) if path.exists() else []


def find_timeline_at(target_s: float, ends_s: Mapping[int, float]) -> int:
    """Return the timeline along which a recovery reaches the Unix time ``target_s``; 0 if all ended before it.

    ``ends_s`` maps each timeline to the Unix time of its last heartbeat. The result is the first timeline that ends
    at least `LAST_SEGMENT_S` after the target. If there is none, it is the newest one that reaches the target.
    """
    candidates = sorted(number for number, end_s in ends_s.items() if end_s >= target_s)
    archived_candidates = (timeline for timeline in candidates if ends_s[timeline] >= target_s + LAST_SEGMENT_S)
    return next(archived_candidates, max(candidates, default=0))


def query_table_names(facts: MemberFacts, database: str, relations: Iterable[str]) -> list[str]:
    """Return the names of the relations that are tables; [] if the server is down.

    ``database`` and ``relations`` are given as OIDs.
    """
    name = try_sql(facts, "postgres", f"SELECT datname FROM pg_database WHERE oid = {database}")  # noqa: S608
    oid_filter = f"oid IN ({', '.join(relations)})"
    query = f"SELECT relname FROM pg_class WHERE relkind = 'r' AND relname !~ '^pg_' AND {oid_filter}"  # noqa: S608
    return try_sql(facts, name or "postgres", query).splitlines()


def try_sql(facts: MemberFacts, database: str, sql: str) -> str:
    """Run a statement as the superuser and return the output; "" if it fails."""
    with suppress(HostError):
        # No timeout: a CHECKPOINT may take long, and the command on the operator's machine has its own timeout.
        return psql(facts.bin_dir, ("-p", str(facts.port), "-d", database), sql, FOREVER, session_env(SUPERUSER))
    return ""


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (HostError, DcsError) as error:
        sys.exit(str(error))
