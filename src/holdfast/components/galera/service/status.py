# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Tell routers and other members how this one is, and see to it that there is a writer: galera-tool status FACTS

- ``/writer``, ``/replica`` and ``/serves`` (either, at the site in charge) answer 200 when clients may be sent here
  for that, else 503; 404 when no new ones may come, as it is about to hand over.
- ``/state`` tells all of it as JSON, ``/metrics`` as figures.
"""

import json
import os
import signal
import ssl
import sys
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, ClassVar

from .decision import BUSY, READY, RESTORES, RUNS, is_stranded
from .facts import (
    DATA,
    HANDED_OVER,
    RECEIVED,
    RESTORE,
    UNFINISHED,
    Facts,
    ended_here,
    read_facts,
    read_json,
    write_json,
)
from .metrics import QUESTION, page
from .peers import states
from .roles import WRITER, ServerStatus, is_left_out, role_of, server_status, should_claim
from .session import Session, SilentError, StatementError, change_writer, quoted

PID_FILE = Path("/run/mysqld/mysqld.pid")
LOOK_S = 0.2
# What was seen last holds so long: a server that hangs is none. On a busy host an answer takes over a second, and
# routers end all sessions of a writer that is taken for dead. (One that has ended is noticed at once.)
FRESH_S = 3.0
# How often it is written down who is in the cluster.
REMEMBER_S = 20.0
# As often as Prometheus asks at most.
COUNT_S = 5.0
# A member without a majority gives the others so long to come back to it before it asks whether they wait for it.
ALONE_S = 5.0
# So often in a row it may find that they go on without it. After a cut it is back sooner; after a transfer that
# failed, or a vote against its data, never.
LEFT_OUT = 3
_VARIABLES = (
    "wsrep_cluster_status",
    "wsrep_ready",
    "wsrep_local_state",
    "wsrep_cluster_state_uuid",
    "wsrep_last_committed",
)
_CHOSEN = ", ".join(map(quoted, _VARIABLES))
_STATUS = f"""SELECT JSON_SET(JSON_OBJECTAGG(LOWER(VARIABLE_NAME), VARIABLE_VALUE),
    '$.read_only', IF(@@read_only, 'ON', 'OFF'))
    FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME IN ({_CHOSEN})"""  # noqa: S608
# Not `wsrep_incoming_addresses`: a member that joins beside another one may miss that one there for ever.
_MEMBERS = "SELECT node_name FROM mysql.wsrep_cluster_members"
_TABLE = (
    "CREATE DATABASE IF NOT EXISTS holdfast",
    "CREATE TABLE IF NOT EXISTS holdfast.writer (id TINYINT PRIMARY KEY, name VARCHAR(255) NOT NULL) ENGINE=InnoDB",
    "INSERT IGNORE INTO holdfast.writer VALUES (1, '')",
)


class Member:
    """This host's member: looked at by one thread, told by others."""

    def __init__(self, facts: Facts) -> None:
        self.facts = facts
        self._session = Session()
        self._view: ServerStatus | None = None
        self._seen_s = self._remembered_s = self._counted_s = 0.0
        self._figures: list[str] = []
        self._served_s = self._donor_seen_s = self._donor_asked_s = time.monotonic()
        self._why = "does not run"
        self._left_out = 0
        self._writing = threading.Thread()

    def look(self) -> None:
        """Ask the server how it is, and do what follows from that."""
        try:
            self._view = view = self._ask()
            self._seen_s = time.monotonic()
            if should_claim(view):
                self._claim(view.writer)
            if time.monotonic() - self._counted_s > COUNT_S:
                self._figures = self._session.ask(QUESTION)
                self._counted_s = time.monotonic()
        except (SilentError, StatementError) as error:
            # 2002: nobody listens at its socket.
            self._why = "does not run" if "ERROR 2002" in str(error) else f"hangs: {error}"
            self._view, self._figures, self._left_out = None, [], 0
            self._watch_joiner()
            return
        if view.serves:
            self._served_s, self._left_out = time.monotonic(), 0
            self._remember(view)
        elif not view.primary and time.monotonic() - self._served_s > ALONE_S:
            self._served_s = time.monotonic()
            self._rejoin()

    def _ask(self) -> ServerStatus:
        status = json.loads(self._session.ask(_STATUS)[0])
        writer, members = "", []
        if status.get("wsrep_cluster_status") == "Primary" and status.get("wsrep_ready") == "ON":
            try:
                writer = "".join(self._session.ask("SELECT name FROM holdfast.writer"))
                members = self._session.ask(_MEMBERS)
            except StatementError as error:
                if not str(error).startswith(("ERROR 1146", "ERROR 1049")):
                    raise
                for statement in _TABLE:
                    self._session.ask(statement, timeout_s=10.0)
        return server_status(status, members, writer)

    def _claim(self, former: str) -> None:
        """Become the writer, unless another member was first: its change is the one that all of them make."""
        change_writer(self._session, former, self.facts.own)
        print(f"{former or 'nobody'} was the writer, and is not there; asked to be the next", flush=True)

    def _rejoin(self) -> None:
        """End a server without a majority that would never get one by itself; systemd starts it again."""
        others = states(self.facts, self.facts.others).values()
        phases = [state.get("phase") for state in others]
        self._left_out = self._left_out + 1 if is_left_out(self.facts.own, others) else 0
        if READY in phases and RUNS not in phases:
            kill_server(server_pid(), "has no majority, and others wait to start")
        elif self._left_out >= LEFT_OUT:
            kill_server(server_pid(), "has left the cluster, which goes on")

    def _watch_joiner(self) -> None:
        """End a joiner whose donors are all gone. It answers nobody, and they would wait for it once back."""
        starting, now_s = read_json(self.facts.starting), time.monotonic()
        pid = starting.get("joiner_pid")
        # A copy that has arrived needs no donor, and may be the last one.
        if pid in (None, server_pid()) or (RECEIVED.exists() and (DATA / UNFINISHED).exists()):
            self._donor_seen_s = now_s
        elif now_s - self._donor_asked_s > ALONE_S:
            phases = [str(state.get("phase")) for state in states(self.facts, self.facts.others).values()]
            self._donor_asked_s = now_s
            if RUNS in phases:
                self._donor_seen_s = now_s
            elif is_stranded(phases, now_s - max(self._donor_seen_s, starting["begun_s"])):
                kill_server(pid, "waits for a state transfer, and no donor is left")

    def _remember(self, view: ServerStatus) -> None:
        """Write down who is in the cluster: who is forced to go on without them can be told what that costs."""
        if self._writing.is_alive():
            return
        now = time.time()
        seen = read_json(self.facts.seen)
        if sorted(view.members) == seen.get("members") and time.monotonic() - self._remembered_s < REMEMBER_S:
            return
        self._remembered_s = time.monotonic()
        last = seen.get("last", {}) | dict.fromkeys(view.members, now)
        note = {"members": sorted(view.members), "last": last}
        # Beside the looking: a busy disk may take longer than `FRESH_S` to flush it.
        self._writing = threading.Thread(target=write_json, args=(self.facts.seen, note), daemon=True)
        self._writing.start()

    def role(self) -> str:
        """Return its role, "" when it has none at this moment."""
        view = self._view
        return role_of(self.facts.own, view) if view and time.monotonic() - self._seen_s < FRESH_S else ""

    def is_read_only(self) -> bool:
        """Tell whether it refuses writes, as all members of a standby site do."""
        view = self._view
        return not view or view.read_only

    def is_leaving(self) -> bool:
        """Tell whether it is about to hand over."""
        return time.monotonic() < float(read_json(self.facts.leaving).get("until_s", 0.0))

    def metrics(self) -> str:
        """Return its figures."""
        role = self.role()
        return page(self._figures, serves=bool(role), writes=role == WRITER)

    def state(self) -> dict[str, Any]:
        """Return all that others may want to know."""
        starting, view = read_json(self.facts.starting), self._view
        restore = {"restore": found} if (found := read_json(RESTORE)) else {}
        return restore | {"handed_over": read_json(HANDED_OVER).get("since", "")} | self._phase(starting, view)

    def _phase(self, starting: dict[str, Any], view: ServerStatus | None) -> dict[str, Any]:
        if starting.get("phase") in (READY, RESTORES):
            return {"role": "", **starting}
        if view is None or time.monotonic() - self._seen_s > FRESH_S:
            return {"phase": BUSY, "role": "", "why": self._why, **starting}
        return {
            "phase": RUNS if view.primary else BUSY,
            "role": self.role(),
            "why": "" if view.primary else "runs without a majority",
            "state": view.state,
            "members": [name for name in view.members if name in self.facts.members],
            "arbitrators": [name for name in view.members if name not in self.facts.members],
            "writer": view.writer,
            "read_only": view.read_only,
            "cluster": view.cluster,
            "position": view.position,
            "ended": sorted(ended_here(self.facts)),
        }


def server_pid() -> int | None:
    """Return the process id of the server that was last to open its data; None when there is none."""
    try:
        return int(PID_FILE.read_text())
    except (OSError, ValueError):
        return None


def kill_server(pid: int | None, why: str) -> None:
    """End the server, and not by a clean stop, which would remove the note of who was in the cluster last."""
    print(f"{why}: the server is started anew", flush=True)
    if pid:
        with suppress(OSError):
            os.kill(pid, signal.SIGKILL)


class Page(BaseHTTPRequestHandler):
    """One question."""

    member: ClassVar[Member]
    server_version, sys_version = "holdfast", ""
    timeout = 5.0

    def do_GET(self) -> None:
        """Answer it."""
        if self.path == "/state":
            self._end(200, json.dumps(self.member.state()))
        elif self.path == "/metrics":
            self._end(200, self.member.metrics())
        else:
            role = self.member.role()
            fits = role and (self.path == f"/{role}" or (self.path == "/serves" and not self.member.is_read_only()))
            self._end((404 if self.member.is_leaving() else 200) if fits else 503, role)

    def _end(self, status: int, text: str) -> None:
        body = f"{text}\n".encode()
        self.send_response(status)
        # Prometheus reads nothing of an unknown kind.
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Say nothing: routers ask several times a second."""


class Server(ThreadingHTTPServer):
    """Speaks TLS in a thread for each visitor: one who is slow holds up nobody."""

    daemon_threads = True
    request_queue_size = 64

    def __init__(self, facts: Facts) -> None:
        super().__init__((facts.members[facts.own], facts.status_port), Page)
        self._tls, self._changed_s = facts.tls, 0.0
        self.renew()

    def renew(self) -> None:
        """Read the certificate when it is another one."""
        changed_s = Path(f"{self._tls}/host.crt").stat().st_mtime
        if changed_s != self._changed_s:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(f"{self._tls}/host.crt", f"{self._tls}/host.key")
            self._context, self._changed_s = context, changed_s

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Begin TLS, then answer."""
        request.settimeout(Page.timeout)
        with suppress(OSError), self._context.wrap_socket(request, server_side=True) as line:
            super().finish_request(line, client_address)


def main(facts: Facts) -> None:
    """Look and tell until the end."""
    Page.member = Member(facts)
    server = Server(facts)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    while True:
        Page.member.look()
        with suppress(OSError, ssl.SSLError):
            server.renew()
        time.sleep(LOOK_S)


if __name__ == "__main__":
    main(read_facts(sys.argv[1]))
