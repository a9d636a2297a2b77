"""Fetch WAL from the other site's archive, when that site's leader can no longer stream it.

That leader fetches the WAL from its own archive, and returns it through an SQL function. Only the role `rewinder` may
call the function. The role gains no new access, because pg_rewind already requires it to read all the leader's files.
This way no host needs the key to the other site's backups, which would also let it delete them.
"""

import base64
from pathlib import Path

from holdfast.host.errors import HostError

from .facts import MemberFacts
from .roles import build_login
from .sessions import COMMAND_TIMEOUT_S, member_sql, psql
from .wal import find_segments, segment_start_lsn

# The timeout for one segment, which may come from a distant repository, wait behind the requests of other members,
# and cross a slow link.
FETCH_TIMEOUT_S = 900.0
# The file into which the leader fetches a segment, relative to its data directory. A lock ensures that only one
# caller uses it at a time.
FETCHED_FILE = "pg_wal/for_other_site"
CREATE_FUNCTION_SQL = """
SET statement_timeout = '2s'; SET synchronous_commit = local;
BEGIN;
CREATE OR REPLACE FUNCTION public.holdfast_segment(name text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = '' AS :'body';
REVOKE ALL ON FUNCTION public.holdfast_segment FROM PUBLIC;
GRANT EXECUTE ON FUNCTION public.holdfast_segment TO rewinder;
COMMIT;
"""
# The COPY statement copies no rows. It only serves to run the shell command that fetches the segment.
FUNCTION_BODY = """
BEGIN
    IF name !~ '^[0-9A-F]{{24}}$' THEN RETURN NULL; END IF;
    PERFORM pg_advisory_xact_lock(hashtext('{path}'));
    EXECUTE format('COPY (SELECT WHERE false) TO PROGRAM %L', replace('{fetch}', '%f', name));
    RETURN encode(pg_read_binary_file('{path}'), 'base64');
EXCEPTION WHEN external_routine_exception THEN
    RETURN NULL;
END
"""


def install_segment_function(facts: MemberFacts, restore_command: str) -> None:
    """Create the SQL function through which this leader serves archived segments. Raises HostError."""
    body = FUNCTION_BODY.format(fetch=restore_command.replace("%p", FETCHED_FILE), path=FETCHED_FILE)
    member_sql(facts, CREATE_FUNCTION_SQL, COMMAND_TIMEOUT_S, body=body)


def has_complete_segment(facts: MemberFacts, name: str) -> bool:
    """Return whether this member has the whole segment ``name``.

    A segment counts as whole once the member has begun to write the next segment of the same timeline.
    """
    start_lsn = segment_start_lsn(name, facts)
    next_start_lsn = start_lsn + facts.segment_mb * 2**20
    return all(find_segments(facts, lsn, timeline_pattern=name[:8]) for lsn in (start_lsn, next_start_lsn))


def fetch(facts: MemberFacts, address: str, name: str, path: Path) -> None:
    """Fetch a segment from the archive of the leader at ``address`` into ``path``.

    Raises HostError if that archive does not have the segment.
    """
    conninfo, env = build_login(facts, address, "rewinder")
    query = "SELECT public.holdfast_segment(:'name');"
    if not (segment_base64 := psql(facts.bin_dir, ("-d", conninfo), query, FETCH_TIMEOUT_S, env, name=name)):
        raise HostError(f"the other site could not fetch {name} from its archive")
    path.write_bytes(base64.b64decode(segment_base64))
