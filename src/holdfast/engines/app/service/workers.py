"""Measure whether an application's workers make progress. This needs no help from the application.

Sidekiq, Celery, RQ, Bull and Laravel all keep waiting jobs in lists of the cache, and take them with a *pop* command.
"""

import json
import re
import socket
import ssl
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from holdfast.engines.app.inspection import STANDSTILL_S
from holdfast.host import load, records
from holdfast.host.environment import read_variables
from holdfast.host.errors import HostError

Data = dict[str, Any]
STATE_FOLDER = "/run/holdfast-queues"
# The cache has a probe of its own. If it hangs, the application's health must not become unknown too.
_CACHE_TIMEOUT_S = 1.0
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


@dataclass(frozen=True, slots=True)
class QueueRecord:
    """The lengths of a cache's lists when its count of ``pops`` was first seen, and where the search goes on."""

    pops: int = -1
    since_s: float = 0.0
    lengths: dict[str, int] = field(default_factory=dict)
    cursor: str = "0"


def collect(units: Sequence[str], environment_file: str, variables: Sequence[str], is_thorough: bool) -> Data:
    """Return the ``queues`` of each cache, and what the workers in ``units`` wait for.

    ``variables`` have the caches' URLs. The workers are examined only if ``is_thorough``, or if a queue stands still.
    """
    queues = []
    for variable in variables:
        with suppress(OSError, HostError, ValueError, KeyError):
            state_file = Path(STATE_FOLDER, f"{Path(environment_file).stem}.{variable}.json")
            queues.append(_measure_queues(read_variables(environment_file)[variable], state_file))
    unserved = [queue for queue in queues if queue["lengths"] and not queue["has_idle_worker"]]
    sockets = [each for each in load.read_connections("-a") if each.unit in units] if unserved or is_thorough else []
    for queue in unserved:
        # This shows a standstill at the first look, unless the workers send heartbeats.
        silences_s = (each.silent_s for each in sockets if each.peer == queue["address"])
        queue["still_s"] = max(queue["still_s"], min(silences_s, default=0))
    if not is_thorough and all(queue["still_s"] < STANDSTILL_S for queue in unserved):
        return {"queues": queues, "processes": [], "outgoing": []}
    processes = [process for process in load.sample_processes().values() if process["unit"] in units]
    outgoing = [each._asdict() for each in sockets if each.state in ("ESTAB", "SYN-SENT")]
    return {"queues": queues, "processes": processes, "outgoing": outgoing[:500]}


def _measure_queues(url: str, state_file: Path) -> Data:
    record, now_s = records.read_or(QueueRecord, state_file, QueueRecord()), time.monotonic()
    names = (*_USUAL_QUEUES, *record.lengths)[:_MAX_QUEUES]
    cursor, lengths, info = json.loads(_ask_cache(url, "EVAL_RO", _SCRIPT, str(len(names)), *names, record.cursor))
    calls = re.findall(r"(?m)^cmdstat_(b?)(?:[lr]m?pop|rpoplpush|lmove|zpopmin):calls=(\d+)", info)
    pops = sum(int(count) for _, count in calls)
    since_s, earlier = now_s, lengths
    if pops == record.pops:
        # An empty list does not exist. In a cache that is searched in parts, a list may also just have been found.
        is_searched_whole = cursor == record.cursor == "0"
        since_s, earlier = (
            record.since_s,
            (dict.fromkeys(lengths, 0) if is_searched_whole else lengths) | record.lengths,
        )
    records.write(state_file, QueueRecord(pops, since_s, {name: earlier[name] for name in lengths}, cursor), 0o600)
    return {
        "address": urlsplit(url).netloc.rpartition("@")[2],
        # Where nothing was ever popped, lists are no queues.
        "lengths": lengths if pops else {},
        "growth": max((length - earlier[name] for name, length in lengths.items()), default=0),
        "still_s": now_s - since_s,
        "has_idle_worker": not re.search(r"(?m)^blocked_clients:0\s", info),
        "has_blocking_pops": any(is_blocking for is_blocking, _ in calls),
    }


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
        context = ssl.create_default_context(cafile=parts.query.removeprefix("ssl_ca_certs="))
        connection = context.wrap_socket(connection, server_hostname=parts.hostname)
    with connection, connection.makefile("rb") as replies:
        connection.sendall(request)
        replies.readline()
        # An error has no length, and raises ValueError.
        return replies.read(int(replies.readline().removeprefix(b"$"))).decode(errors="replace")
