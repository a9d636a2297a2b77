"""Provokes the moment in which PostgreSQL would go to sleep before its promotion."""

from typing import NamedTuple

from tests.support.lab.cluster import LabCluster

# What PostgreSQL would sleep for, and what the promotion may take: it starts with a psql, and is woken each 0.1 s.
RETRY_S = 30
PROMOTED_WITHIN_S = 5.0
# The moment is a race between two processes, which PostgreSQL loses in most tries.
TRIES = 8

# A replica of its own. Its postmaster stands still while the replica is woken and told to be promoted: both
# reach it at once, the request for a walreceiver and the promotion. That is the moment in which PostgreSQL sleeps.
PROMOTE = f"""
set -eu
cd /
folder=/var/tmp/holdfast-promotion bin=/usr/lib/postgresql/17/bin
as() {{ setpriv --reuid=postgres --regid=postgres --init-groups env PGHOST=$folder PGPORT=5999 "$@"; }}
ask() {{ as $bin/psql -XqAt -d postgres -c "$1"; }}
now_ms() {{ date +%s%3N; }}
rm -rf $folder
install -d -o postgres -g postgres -m 700 $folder
as $bin/initdb -D $folder/data -A trust > /dev/null
as touch $folder/data/standby.signal
cat >> $folder/data/postgresql.conf << settings
port = 5999
listen_addresses = ''
unix_socket_directories = '$folder'
fsync = off
wal_retrieve_retry_interval = '{RETRY_S}s'
primary_conninfo = 'host=127.0.0.1 port=5998'
settings
trap 'as $bin/pg_ctl -D $folder/data stop -m immediate > /dev/null; rm -rf $folder' EXIT
as $bin/pg_ctl -D $folder/data -l $folder/log -w start > /dev/null
until grep -q "waiting for WAL" $folder/log; do sleep 0.1; done
postmaster=$(head -1 $folder/data/postmaster.pid)
startup=$(ask "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'")
kill -STOP $postmaster
kill -HUP $startup
sleep 0.5
as $bin/pg_ctl -D $folder/data promote -W > /dev/null
kill -CONT $postmaster
for _ in $(seq 20); do
    [ "$(ask "SELECT pg_is_in_recovery()")" = t ] || break
    sleep 0.1
done
ask "SELECT pg_is_in_recovery()"
begun_ms=$(now_ms)
as /usr/local/lib/holdfast/postgres-promoted on_role_change primary scratch > /dev/null
echo $(($(now_ms) - begun_ms))
ask "SELECT pg_is_in_recovery()"
ask "SELECT EXISTS (SELECT FROM pg_ls_waldir() WHERE name = pg_walfile_name(pg_current_wal_insert_lsn()))"
"""


class Promoted(NamedTuple):
    """Whether PostgreSQL slept, how long its waking took (s), what it is then, and if its next commit has a file."""

    slept: bool
    took_s: float
    still_replica: bool
    has_segment: bool


def provoked(cluster: LabCluster, host: str) -> Promoted:
    slept, took_ms, still, segment = cluster.inside(host, "bash", "-c", PROMOTE, timeout_s=90.0).split()
    return Promoted(slept == "t", int(took_ms) / 1000, still == "t", segment == "t")
