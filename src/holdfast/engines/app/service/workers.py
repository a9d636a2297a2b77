"""Measure whether an application's workers make progress. This needs no help from the application.

Sidekiq, Celery, RQ, Bull and Laravel all keep waiting jobs in lists of the cache, and take them with a *pop* command.
Other libraries keep them in a table of the database.
"""

import json
import os
import re
import socket
import ssl
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit
from zlib import crc32

from holdfast.engines.app.inspection import is_standing_still
from holdfast.host import commands, load, records
from holdfast.host.environment import read_variables
from holdfast.host.errors import HostError

Data = dict[str, Any]
STATE_FOLDER = "/run/holdfast-queues"
# The stores have probes of their own. If one hangs, the application's health must not become unknown too.
_CACHE_TIMEOUT_S, _DATABASE_TIMEOUT_S = 1.0, 2.0
_USUAL_QUEUES = ("celery", "queue:default", "queues:default", "rq:queue:default")
_MAX_QUEUES = 50
# The cache does nothing else meanwhile, so each call searches only a part of a large one.
_SCRIPT = f"""
local found, lengths = redis.call('SCAN', ARGV[1], 'COUNT', 10000, 'TYPE', 'list'), {{}}
for _, names in ipairs({{KEYS, found[2]}}) do
    for index = 1, math.min(#names, {_MAX_QUEUES}) do
        local length = redis.pcall('LLEN', names[index])
        if type(length) == 'number' and length > 0 then lengths[names[index]] = length end
    end
end
return cjson.encode({{found[1], lengths, redis.call('INFO', 'clients', 'commandstats')}})"""
# Returns the keys that may be locks, and do not expire within a minute.
_LOCKS_SCRIPT = """
local locks = {}
for _, name in ipairs(redis.call('SCAN', 0, 'MATCH', '*[Ll]ock*', 'COUNT', 10000, 'TYPE', 'string')[2]) do
    local left_s = redis.call('TTL', name)
    if left_s == -1 or left_s > 60 then table.insert(locks, name) end
end
return table.concat(locks, '\\n')"""
_LOCK_NAME = re.compile(r"(?m)^.*(?:(?<![A-Za-z])l|L)ock.*$")
# The table of each kind of queue, the column with the time at which a job is due, and the condition that it waits.
# They are those of Laravel, Solid Queue, Delayed Job, GoodJob, Symfony Messenger, Oban and River.
_JOB_TABLES = {
    "jobs": ("available_at", "reserved_at IS NULL"),
    "solid_queue_ready_executions": ("created_at", "TRUE"),
    "delayed_jobs": ("run_at", "locked_at IS NULL AND failed_at IS NULL"),
    "good_jobs": ("scheduled_at", "performed_at IS NULL AND finished_at IS NULL"),
    "messenger_messages": ("available_at", "delivered_at IS NULL AND queue_name <> 'failed'"),
    "oban_jobs": ("scheduled_at", "state = 'available'"),
    "river_job": ("scheduled_at", "state = 'available'"),
}
# The database is asked only if a worker has waited this long for an answer, or has not used the database for this
# long. No worker polls its queue so rarely.
_UNANSWERED_S, _SILENT_S = 10.0, 600.0


@dataclass(frozen=True, slots=True)
class QueueRecord:
    """The lengths of a store's queues when its ``pops`` were first seen, and where the search of a cache goes on.

    ``pops`` changes whenever a job is taken.
    """

    pops: int = -1
    since_s: float = 0.0
    lengths: dict[str, int] = field(default_factory=dict)
    cursor: str = "0"


def collect(
    units: Sequence[str], environment_file: str, variables: Sequence[str], database: Data | None, is_thorough: bool
) -> Data:
    """Return the ``queues`` of each store, and what the workers in ``units`` wait for.

    ``variables`` have the caches' URLs. ``database`` has the ``argv`` and ``password_variable`` of the application's
    client. The processes are examined only if ``is_thorough``, or if a queue stands still.
    """
    sockets, queues, state_prefix = [], [], f"{STATE_FOLDER}/{Path(environment_file).stem}"
    with suppress(HostError):
        sockets = [each for each in load.read_connections() if each.unit in units]
    for variable in variables:
        with suppress(OSError, HostError, ValueError, KeyError):
            url = read_variables(environment_file)[variable]
            queues.append(_measure_lists(url, sockets, Path(f"{state_prefix}.{variable}.json")))
    with suppress(OSError, HostError, KeyError):
        values = read_variables(environment_file)
        is_silent = _find_silence_s(sockets, f"{values['DB_HOST']}:{values['DB_PORT']}") >= _SILENT_S
        if database and (is_silent or any(each.unanswered_s >= _UNANSWERED_S for each in sockets)):
            queues.append(_measure_tables(database, values, Path(f"{state_prefix}.json")) | {"is_watched": is_silent})
    if not is_thorough and not any(map(is_standing_still, queues)):
        return {"queues": queues, "processes": [], "outgoing": []}
    processes = [process for process in load.sample_processes().values() if process["unit"] in units]
    outgoing = [each._asdict() for each in sockets if each.state in ("ESTAB", "SYN-SENT")]
    return {"queues": queues, "processes": processes, "outgoing": outgoing[:500]}


def _find_silence_s(sockets: Sequence[load.Connection], peer: str) -> float:
    return min((each.silent_s for each in sockets if each.peer == peer), default=0)


def _compare(record: QueueRecord, now: QueueRecord, state_file: Path) -> Data:
    """Return for how long no job has been taken, and by how much a queue has grown since. Keep ``now`` if one has."""
    since_s, earlier = now.since_s, now.lengths
    if now.pops == record.pops:
        # An empty list does not exist. In a cache that is searched in parts, a list may also just have been found.
        is_searched_whole = now.cursor == record.cursor == "0"
        since_s = record.since_s
        earlier = (dict.fromkeys(now.lengths, 0) if is_searched_whole else now.lengths) | record.lengths
    records.write(
        state_file, replace(now, since_s=since_s, lengths={key: earlier[key] for key in now.lengths}), 0o600
    )
    growth = max((length - earlier[name] for name, length in now.lengths.items()), default=0)
    return {"lengths": now.lengths, "growth": growth, "still_s": now.since_s - since_s, "has_idle_worker": False}


def _measure_lists(url: str, sockets: Sequence[load.Connection], state_file: Path) -> Data:
    record = records.read_or(QueueRecord, state_file, QueueRecord())
    names = (*_USUAL_QUEUES, *record.lengths)[:_MAX_QUEUES]
    cursor, lengths, info = json.loads(_ask_cache(url, "EVAL_RO", _SCRIPT, str(len(names)), *names, record.cursor))
    calls = re.findall(r"(?m)^cmdstat_(b?)(?:[lr]m?pop|rpoplpush|lmove|zpopmin):calls=(\d+)", info)
    pops = sum(int(count) for _, count in calls)
    # Where nothing was ever popped, lists are no queues.
    queue = _compare(record, QueueRecord(pops, time.monotonic(), lengths if pops else {}, cursor), state_file)
    queue |= {
        # The silence shows a standstill at the first look, unless the workers send heartbeats.
        "still_s": max(queue["still_s"], _find_silence_s(sockets, urlsplit(url).netloc.rpartition("@")[2])),
        "has_idle_worker": not re.search(r"(?m)^blocked_clients:0\s", info),
        "is_watched": any(is_blocking for is_blocking, _ in calls),
    }
    if is_standing_still(queue):
        with suppress(OSError, ValueError):
            queue["locks"] = sorted(_LOCK_NAME.findall(_ask_cache(url, "EVAL_RO", _LOCKS_SCRIPT, "0")))[:_MAX_QUEUES]
    return queue


def _measure_tables(database: Data, variables: Mapping[str, str], state_file: Path) -> Data:
    """Count the due jobs. While the oldest of them stays, none is being taken. Raises HostError."""
    env = {"HOME": "/nonexistent", "PATH": os.defpath, database["password_variable"]: variables["DB_PASSWORD"]}

    def query(sql: str, pattern: str) -> list[Any]:
        return re.findall(
            pattern, commands.output(database["argv"], _DATABASE_TIMEOUT_S, stdin_data=sql, env=env, cwd="/")
        )

    # A query of a table that does not exist would be logged, and a diagnosis would take it for the application's.
    pairs = ", ".join(f"('{table}', '{column}')" for table, (column, _) in _JOB_TABLES.items())
    tables = query(
        "SELECT CONCAT('table=', table_name) FROM information_schema.columns "  # noqa: S608
        f"WHERE (table_name, column_name) IN ({pairs}) AND table_schema IN ('public', '{variables['DB_NAME']}');",
        r"(?m)^\s*table=(\w+)",
    )
    now, sql = datetime.now(UTC), ""
    for table in sorted(_JOB_TABLES.keys() & tables):
        column, is_waiting = _JOB_TABLES[table]
        due = int(now.timestamp()) if table == "jobs" else f"'{now:%Y-%m-%d %H:%M:%S}'"
        sql += (
            f"SELECT CONCAT('{table}=', COUNT(*), ' since ', MIN({column})) FROM {table} "  # noqa: S608
            f"WHERE {is_waiting} AND {column} <= {due};"
        )
    rows = query(sql, r"(?m)^\s*(\w+)=([1-9]\d*) since (.+)") if sql else []
    oldest = crc32(" ".join(since.strip() for _, _, since in rows).encode())
    sample = QueueRecord(oldest, time.monotonic(), {f"the table {table}": int(count) for table, count, _ in rows})
    return _compare(records.read_or(QueueRecord, state_file, QueueRecord()), sample, state_file)


def _ask_cache(url: str, *command: str) -> str:
    """Log in at this host's route to the cache, and return a command's text. Raises OSError, ValueError."""
    parts = urlsplit(url)
    if parts.hostname != "127.0.0.1":
        raise ValueError("the application uses a cache outside the cluster")
    request = b""
    for words in (("AUTH", parts.username or "default", unquote(parts.password or "")), command):
        encoded = [word.encode() for word in words]
        request += b"*%d\r\n" % len(encoded) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in encoded)
    connection = socket.create_connection((parts.hostname, parts.port), _CACHE_TIMEOUT_S)
    if parts.scheme == "rediss":
        context = ssl.create_default_context(cafile=dict(parse_qsl(parts.query)).get("ssl_ca_certs"))
        connection = context.wrap_socket(connection, server_hostname=parts.hostname)
    with connection, connection.makefile("rb") as replies:
        connection.sendall(request)
        replies.readline()
        # An error has no length, and raises ValueError.
        return replies.read(int(replies.readline().removeprefix(b"$"))).decode(errors="replace")
