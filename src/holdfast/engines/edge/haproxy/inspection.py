"""Find out for `holdfast diagnose` whether a host has used up its share of a database's connections.

The host's HAProxy (its *router*) enforces that share, and queues further connections.
"""

from collections import Counter
from typing import NamedTuple

from holdfast.core.contract.hooks.inspection import Observation, Strength, Suspect
from holdfast.core.contract.probes import Answer

ADMIN_SOCKET = "/run/haproxy/admin.sock"
MAX_LISTED_UNITS = 3


class ConnectionUsage(NamedTuple):
    """The number of connections that a host has open to one database server, and its limit."""

    used: int
    limit: int
    backend: str


def read_router(answer: Answer, host: str) -> Observation:
    """Interpret the measurements of `service/inspection.py`."""
    # In HAProxy's statistics, "pxname" names the backend and "svname" the server. "qcur" counts queued connections,
    # "scur" counts open ones, and "slim" is their limit.
    queues = {row["pxname"]: int(row["qcur"] or 0) for row in answer["statistics"] if row["svname"] == "BACKEND"}
    usages = [
        ConnectionUsage(int(row["scur"]), int(row["slim"]), row["pxname"])
        for row in answer["statistics"]
        if row["pxname"].startswith("sql_") and row["svname"] != "BACKEND" and row["slim"]
    ]
    suspects = []
    for used, limit, backend in usages:
        if used >= limit:
            summary = f"{host} has used its share of connections to {_name_database(backend)}: {used} of {limit}"
            top_units = Counter(answer["clients"].get(backend, {})).most_common(MAX_LISTED_UNITS)
            evidence = "opened by " + ", ".join(f"{unit or 'other programs'} ({count})" for unit, count in top_units)
            command = f"holdfast host exec {host} -- ss -tnp dst 127.0.0.1"
            suspects.append(
                Suspect(Strength.SATURATED, f"{summary}; {queues[backend]} more are queued", (evidence,), command)
            )
    fullest = max(usages, key=lambda usage: usage.used / usage.limit, default=None)
    figures = (f"{fullest.used} of {fullest.limit} to {_name_database(fullest.backend)}",) if fullest else ()
    return Observation(figures, tuple(suspects))


def _name_database(backend: str) -> str:
    """Return a database's name for messages. A custom name follows the hyphen in the name of its backend."""
    return backend.partition("-")[2] or "the database"
