# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""The second way to follow: log that the other site's leader no longer has comes from its archive.

The leader hands it over in a session of `rewinder`, who may read all of its files anyway. So no host of one site
needs a key to the backups of the other one, with which it could delete them.
"""

import base64
from pathlib import Path

from .dynamic_config import read
from .facts import Facts
from .sessions import Failed, run, sql

# Relative to the data directory. One caller at a time uses it.
FETCHED = "pg_wal/for_other_site"
OFFER = """
SET statement_timeout = '2s'; SET synchronous_commit = local;
BEGIN;
CREATE OR REPLACE FUNCTION public.holdfast_segment(name text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = '' AS :'body';
REVOKE ALL ON FUNCTION public.holdfast_segment FROM PUBLIC;
GRANT EXECUTE ON FUNCTION public.holdfast_segment TO rewinder;
COMMIT;
"""
BODY = """
BEGIN
    IF name !~ '^[0-9A-F]{{24}}$' THEN RETURN NULL; END IF;
    PERFORM pg_advisory_xact_lock(hashtext('{path}'));
    EXECUTE format('COPY (SELECT WHERE false) TO PROGRAM %L', replace('{fetch}', '%f', name));
    RETURN encode(pg_read_binary_file('{path}'), 'base64');
EXCEPTION WHEN external_routine_exception THEN
    RETURN NULL;
END
"""


def offer(facts: Facts, fetch: str) -> None:
    """Have this leader hand over what a command line fetches from its archive. Raises Failed."""
    body = BODY.format(fetch=fetch.replace("%p", FETCHED), path=FETCHED)
    sql(Path(facts.data), "postgres", OFFER, body=body)


def login(facts: Facts, address: str, role: str) -> tuple[str, dict[str, str]]:
    """Return how a role reaches a member of the other site: the connection string, and the variables."""
    password = next(each["password"] for each in read([facts.roles])["roles"] if each["name"] == role)
    server = f"host={address} port={facts.port} dbname=postgres user={role} connect_timeout=10"
    tls = f"sslmode=verify-full sslrootcert={facts.tls}/ca.crt keepalives_idle=10 keepalives_interval=5"
    return f"{server} {tls}", {"PGPASSWORD": password}


def fetch(facts: Facts, address: str, name: str, path: Path) -> None:
    """Write a segment from the archive of the leader at an address to a path. Raises Failed when it has none."""
    session, environment = login(facts, address, "rewinder")
    words = ("-XqAt", "-vON_ERROR_STOP=1", f"-vname={name}", "-d", session)
    question = "SELECT public.holdfast_segment(:'name');"
    if not (text := run(Path(facts.data), "psql", *words, stdin=question, environment=environment)):
        raise Failed(f"the archive of the other site does not give {name} now")
    path.write_bytes(base64.b64decode(text))
