"""Write the leader's heartbeat, and build the report that a database server sends to the other site of its cluster.

The *heartbeat* is a table row in which the leader regularly records its timeline, its host and the time. A standby
site computes its lag from that row.
"""

import json
from contextlib import suppress
from pathlib import Path

from holdfast.core.contract.hooks.site_state import Report
from holdfast.host import records

from .facts import MemberFacts
from .lineage import SAVED_HEARTBEATS
from .sessions import psql
from .standby import History
from .wal import SEGMENT, segment_start_lsn

# The replication slot from which the other site streams.
SLOT = "other_site"
# A report describes the history of at most this many timelines, the newest ones.
MAX_TIMELINES = 64
# The script sets its own statement_timeout, so this limit is reached only if the server hangs.
TIMEOUT_S = 30.0
# Writes a heartbeat on a leader, and returns the member's state as JSON. The script needs a replication connection,
# because only IDENTIFY_SYSTEM reports the timeline that a standby replays.
HEARTBEAT_SQL = r"""
SET statement_timeout = '2s'; SET synchronous_commit = local; SET search_path = '';
IDENTIFY_SYSTEM \gset
SELECT NOT pg_is_in_recovery() AS writes, to_regclass('public.holdfast_heartbeat') IS NOT NULL AS has_table \gset
\if :writes
    \if :has_table
    \else
        CREATE TABLE public.holdfast_heartbeat (timeline bigint PRIMARY KEY, host text, at timestamptz, beats bigint);
    \endif
    INSERT INTO public.holdfast_heartbeat VALUES (:timeline, :'host', now(), 1)
        ON CONFLICT (timeline) DO UPDATE SET at = now(), beats = holdfast_heartbeat.beats + 1;
\endif
-- Patroni recreates a missing slot, but not one that has lost its WAL.
SELECT count(pg_drop_replication_slot(slot_name)) FROM pg_replication_slots
    WHERE slot_name = :'slot' AND wal_status = 'lost' AND NOT active \gset
SELECT json_build_object(
    'system', :'systemid', 'timeline', :timeline, 'writes', NOT pg_is_in_recovery(),
    'lsn', CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END - '0/0',
    'follows', EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'),
    'until', extract(epoch FROM greatest(max(at), pg_last_xact_replay_timestamp())),
    'transactions', pg_snapshot_xmax(pg_current_snapshot())::text::bigint
        - (SELECT sum(beats)::bigint FROM public.holdfast_heartbeat),
    'heartbeats', json_agg(json_build_array(timeline, host, extract(epoch FROM at))),
    'authors', json_object_agg(timeline, host))
FROM (SELECT * FROM public.holdfast_heartbeat ORDER BY timeline DESC LIMIT :timelines) AS newest;
"""


def save_heartbeats(path: Path, heartbeats: list[object]) -> None:
    """Save the heartbeats to a file if a timeline has ended since they were last saved.

    ``heartbeats`` has the latest heartbeat of each timeline, in timeline order. A restore reads the file if the
    server is down. Errors are ignored, because a full disk must not keep this member from reporting.
    """
    with suppress(OSError):
        saved_heartbeats = records.read_or(list[object], path, [])
        # The last entry is not compared: it belongs to the current timeline, and changes with every heartbeat.
        if saved_heartbeats[:-1] != heartbeats[:-1]:
            records.write(path, heartbeats, 0o600)


def beat_and_report(facts: MemberFacts, term: int) -> Report:
    """Write a heartbeat if this server is the leader, and return the server's report.

    ``term`` is a number that rises with every switch between the two sites.
    Raises HostError or OSError while the server is down.
    """
    connection_args = ("-d", f"port={facts.port} dbname=postgres replication=database connect_timeout=2")
    variables = {"host": facts.name, "slot": SLOT, "timelines": str(MAX_TIMELINES)}
    row = json.loads(psql(facts.bin_dir, connection_args, HEARTBEAT_SQL, TIMEOUT_S, {}, **variables))
    save_heartbeats(Path(facts.data, SAVED_HEARTBEATS), sorted(row["heartbeats"] or []))
    wal_dir = Path(facts.data, "pg_wal")
    names = sorted(path.name for path in wal_dir.iterdir())
    # Empty history files are skipped. `recovery.py` creates them only to keep timeline numbers from being reused.
    history_files = [name for name in names if name.endswith(".history") and (wal_dir / name).stat().st_size]
    recent_history_files = history_files[-MAX_TIMELINES:]
    # The last line of a timeline's history file has the parent timeline, and the LSN of the fork from that parent.
    # The text is stripped because after a restore the file ends with an empty line.
    fork_lines = {name: (wal_dir / name).read_text().strip().splitlines()[-1] for name in recent_history_files}
    forks = {str(int(name[:8], 16)): line.split()[:2] for name, line in fork_lines.items()}
    oldest_lsn = min(segment_start_lsn(name, facts) for name in names if SEGMENT.fullmatch(name))
    details = records.dump(History(row["system"], row["authors"] or {}, forks, oldest_lsn))
    return Report(
        term,
        accepts_writes=row["writes"],
        fenced=False,
        is_following=row["follows"],
        position=[row["timeline"], row["lsn"]],
        complete_until=row["until"] or 0.0,
        details=details,
        transactions=row["transactions"] or 0,
    )
