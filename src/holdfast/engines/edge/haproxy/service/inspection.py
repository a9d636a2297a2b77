"""Measure HAProxy's queues and open connections, and count the connections of each local systemd unit."""

import csv
import re
import socket
from collections import Counter, defaultdict
from typing import Any

from holdfast.host import load

MAX_ANSWER_BYTES = 2 * 2**20


def collect(admin_socket: str) -> dict[str, Any]:
    """Return the measurements that `read_router` in `inspection.py` interprets."""
    rows = csv.DictReader(_run_admin_command(admin_socket, "show stat").removeprefix("# ").splitlines())
    # The backend, the server, the open sessions, their limit, and the queued connections.
    columns = ("pxname", "svname", "scur", "slim", "qcur")
    statistics = [{name: row[name] for name in columns} for row in rows if row["svname"] != "FRONTEND"]
    backends_by_client = dict(re.findall(r" src=(\S+) .*? be=(\S+)", _run_admin_command(admin_socket, "show sess")))
    clients: dict[str, Counter[str]] = defaultdict(Counter)
    for connection in load.read_connections("dst", "127.0.0.1"):
        if backend := backends_by_client.get(connection.local, ""):
            clients[backend][connection.unit] += 1
    return {"statistics": statistics, "clients": clients}


def _run_admin_command(admin_socket: str, command: str) -> str:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(admin_socket)
        connection.sendall(f"{command}\n".encode())
        with connection.makefile("rb") as answer:
            # Drop the last line if the size limit has cut it short.
            return answer.read(MAX_ANSWER_BYTES).decode(errors="replace").rpartition("\n")[0]
