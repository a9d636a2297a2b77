"""Serve this member's health, and ensure that one member is the writer: galera-tool status FACTS

- ``/writer`` and ``/replica`` answer 200 when this member may take clients in that role, and 503 otherwise.
  ``/serves`` does the same for either role, but never answers 200 at a standby site. While a switchover drains
  this member, all three answer 404 instead of 200.
- ``/state`` returns this member's `MemberState` as JSON. It includes the server's configuration drift only if the
  request has the header ``Holdfast-Drift``.
- ``/metrics`` is for Prometheus.
"""

import json
import ssl
import sys
import threading
import time
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from http.server import BaseHTTPRequestHandler

from holdfast.host import peers, records, sites
from holdfast.host.errors import HostError, TimedOutError
from holdfast.host.waiting import FOREVER, polls

from .certification import CertificationWait
from .corruption import CorruptionDetector
from .datadir import list_quarantines
from .decision import BUSY, READY, RESTORING, RUNS, is_stranded
from .drift import DriftCheck
from .facts import (
    DATA,
    INCOMPLETE_MARKER_FOLDER,
    SST_RECEIVED_FILE,
    DrainMarker,
    GaleraFacts,
    MembershipRecord,
    load_last_view,
    read_damage,
    read_facts,
    read_membership_record,
)
from .guard import NO_FC_LIMIT, StuckServerGuard, kill_server, server_pid
from .metrics import METRICS_QUERY, render_metrics
from .peers import fetch_states
from .restore_journal import ARCHIVED_BINLOG_FILE, read_ended_histories, read_last_restore
from .roles import WRITER, ServerStatus, healthy_replicas, is_left_out, parse_server_status, role_of, should_claim
from .second_copy import SecondCopyGuard
from .session import MISSING_OBJECT_ERRORS, NotRunningError, Session, SqlError, change_writer, quoted
from .state import DAMAGED, NO_QUORUM, MemberState, Restore, dump_without_none
from .survey import ServerSurvey

REQUEST_TIMEOUT_S = 5.0
POLL_S = 0.2
# The server counts as hung when its last status is older than this. The limit is generous, because on a busy host an
# answer takes over a second, and routers end all sessions of a writer that seems dead. (A server that has exited is
# noticed at once.)
STATUS_VALID_S = 3.0
# How often the list of the cluster's members is written to disk, even if it has not changed.
MEMBERSHIP_RECORD_INTERVAL_S = 20.0
# How often the metrics are refreshed. This is the shortest interval at which Prometheus scrapes.
METRICS_INTERVAL_S = 5.0
# A member without a quorum waits this long for the others to return. Then it checks whether it must restart.
QUORUM_WAIT_S = 5.0
# The server is killed after this many consecutive checks show that the others serve without it. After a network
# partition it rejoins before this limit is reached. But it never rejoins by itself after a failed state transfer, or
# after the others have evicted it for inconsistent data.
MAX_LEFT_OUT_CHECKS = 3
_VARIABLES = (
    "wsrep_cluster_status",
    "wsrep_ready",
    "wsrep_local_state",
    "wsrep_cluster_state_uuid",
    "wsrep_last_committed",
    "wsrep_flow_control_requested",
    "wsrep_local_recv_queue",
)
_VARIABLE_NAMES = ", ".join(map(quoted, _VARIABLES))
_STATUS_QUERY = f"""SELECT JSON_SET(JSON_OBJECTAGG(LOWER(VARIABLE_NAME), VARIABLE_VALUE),
    '$.read_only', IF(@@read_only, 'ON', 'OFF'), '$.reject_queries', @@wsrep_reject_queries,
    '$.stands_aside', IF(@@wsrep_provider_options LIKE '%gcs.fc_limit = {NO_FC_LIMIT};%', 'ON', 'OFF'))
    FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME IN ({_VARIABLE_NAMES})"""  # noqa: S608
# The members are read from this table, and not from the variable wsrep_incoming_addresses. When two members join at
# the same time, that variable on one of them may never list the other.
_MEMBERS_QUERY = "SELECT CONCAT(node_uuid, '/', node_name) FROM mysql.wsrep_cluster_members"
_CREATE_WRITER_TABLE = (
    "CREATE DATABASE IF NOT EXISTS holdfast",
    "CREATE TABLE IF NOT EXISTS holdfast.writer (id TINYINT PRIMARY KEY, name VARCHAR(255) NOT NULL) ENGINE=InnoDB",
    "INSERT IGNORE INTO holdfast.writer VALUES (1, '')",
)


class MemberMonitor:
    """The monitor of this host's member. One thread polls the server, and other threads answer requests."""

    def __init__(self, facts: GaleraFacts, session: Session) -> None:
        self.facts, self.guard, self.survey = facts, StuckServerGuard(facts), ServerSurvey(facts.parameters_file)
        self._session, self.drift = session, DriftCheck(facts)
        self._second_copy = SecondCopyGuard(facts, session)
        self._server: ServerStatus | None = None
        self._status_at_s = self._recorded_at_s = self._metrics_at_s = 0.0
        self._metrics: list[str] = []
        self._variables: dict[str, str] = {}
        self._certification: CertificationWait | None = None
        self._quorum_wait_started_s = self._donor_seen_s = self._donor_asked_s = time.monotonic()
        self._down_reason = "does not run"
        self._left_out_checks = 0
        # While this member is corrupt: the replica that can take its clients, if there is one.
        self.substitute = ""
        self._record_thread = threading.Thread()

    def reconcile(self) -> None:
        """Poll the server's status, and act on it."""
        # Read the id of the primary component (Galera's group of members with a quorum) before the status. Otherwise
        # an older status could mark this member as synced in a newer component.
        view_id = ""
        if view := load_last_view():
            _, view_id, _ = view
        try:
            server = self._query_status()
            self.guard.record_status(server)
            # Before the routers learn of this status, so that they send no writes that would be refused needlessly.
            self._second_copy.reconcile(server)
            self._server = server = replace(server, read_only=server.read_only and not self._is_meant_to_write())
            self._status_at_s = time.monotonic()
            if should_claim(server):
                self._claim_writer_role(server)
            if time.monotonic() - self._metrics_at_s > METRICS_INTERVAL_S and not self._certification:
                self._metrics = self._session.query(METRICS_QUERY)
                self._metrics_at_s = time.monotonic()
                self._hand_over_if_corrupt(server)
        except HostError as error:
            self._down_reason = "does not run" if isinstance(error, NotRunningError) else f"hangs: {error}"
            self._server, self._metrics, self._left_out_checks = None, [], 0
            if not isinstance(error, TimedOutError):
                self.guard.record_status(None)
            if isinstance(error, NotRunningError):
                self._second_copy.forget_partners()
            self._watch_joiner()
            return
        if server.serves:
            self._quorum_wait_started_s, self._left_out_checks = time.monotonic(), 0
            self._record_membership(server, view_id)
        elif not server.is_primary and time.monotonic() - self._quorum_wait_started_s > QUORUM_WAIT_S:
            self._quorum_wait_started_s = time.monotonic()
            self._kill_if_unable_to_rejoin()

    def _is_meant_to_write(self) -> bool:
        """Return whether only the lack of a second copy can make this member read-only.

        Such a member keeps its role, so that reads and backups go on.
        """
        if not self.facts.site_report_file:
            return bool(self.facts.other_members)
        report = sites.read_fresh_report(self.facts.layer)
        with suppress(HostError):
            return report is not None and report.accepts_writes and sites.read_view().in_charge
        return False

    def _read_variables(self) -> dict[str, str]:
        """Return the status variables. Raises HostError.

        They cannot be read while Galera certifies a large transaction. The previous values are returned meanwhile.
        """
        try:
            self._variables = json.loads(self._session.query(_STATUS_QUERY)[0])
            self._certification = None
        except TimedOutError:
            # Reuse the old variables only if the server was serving. In that case the caller goes on to read tables,
            # which shows whether the server still answers.
            if not (self._server and self._server.serves):
                raise
            if not self._certification:
                self._certification = CertificationWait(server_pid() or 0)
            elif not self._certification.is_progressing():
                raise
        return self._variables

    def _query_status(self) -> ServerStatus:
        variables = self._read_variables()
        writer, members = "", []
        if variables.get("wsrep_cluster_status") == "Primary" and variables.get("wsrep_ready") == "ON":
            try:
                writer = "".join(self._session.query("SELECT name FROM holdfast.writer"))
                members = self._session.query(_MEMBERS_QUERY)
            except SqlError as error:
                if error.code not in MISSING_OBJECT_ERRORS:
                    raise
                for statement in _CREATE_WRITER_TABLE:
                    self._session.query(statement, timeout_s=10.0)
        return parse_server_status(variables, members, writer)

    def _claim_writer_role(self, server: ServerStatus) -> None:
        """Become the writer, unless another member claimed first: all members apply only the first claim."""
        if self._find_substitute(server):
            return
        change_writer(self._session, server.writer, self.facts.host)
        print(f"the writer ({server.writer or 'none'}) is missing; this member asked to be the next", flush=True)

    def _hand_over_if_corrupt(self, server: ServerStatus) -> None:
        self.substitute = self._find_substitute(server)
        if self.substitute and server.writer == self.facts.host:
            change_writer(self._session, self.facts.host, self.substitute)
            print(f"this member is corrupt: {self.substitute} is the writer now", flush=True)

    def _find_substitute(self, server: ServerStatus) -> str:
        """Return a healthy replica that can take over if this member's data is corrupt; otherwise ""."""
        if not read_damage():
            return ""
        others = fetch_states(self.facts, [name for name in self.facts.other_members if name in server.members])
        return min(healthy_replicas(others), default="")

    def _kill_if_unable_to_rejoin(self) -> None:
        """Kill the server if it cannot regain a quorum by itself; systemd starts it again."""
        others = fetch_states(self.facts, self.facts.other_members).values()
        phases = [state.phase for state in others]
        self._left_out_checks = self._left_out_checks + 1 if is_left_out(self.facts.host, others) else 0
        if READY in phases and RUNS not in phases:
            kill_server(server_pid(), "has no quorum, and other members are waiting to start a new cluster")
        elif self._left_out_checks >= MAX_LEFT_OUT_CHECKS:
            kill_server(server_pid(), "has left the cluster, which continues without it")

    def _watch_joiner(self) -> None:
        """Kill a joining server whose donors are all gone.

        A joining server never reports the phase `READY`. When the donors come back, they wait for that report before
        they bootstrap the cluster, so they would wait forever.
        """
        starting_state, now_s = self._read_starting_state(), time.monotonic()
        pid = starting_state.joiner_pid
        # No donor is needed if no server is joining, or if the joiner has received its full state transfer (SST).
        # Such a joiner must not be killed, because it may have the last copy of the data.
        if pid in (None, server_pid()) or (SST_RECEIVED_FILE.exists() and (DATA / INCOMPLETE_MARKER_FOLDER).exists()):
            self._donor_seen_s = now_s
        elif now_s - self._donor_asked_s > QUORUM_WAIT_S:
            phases = [state.phase for state in fetch_states(self.facts, self.facts.other_members).values()]
            self._donor_asked_s = now_s
            if RUNS in phases:
                self._donor_seen_s = now_s
            elif is_stranded(phases, now_s - max(self._donor_seen_s, starting_state.started_s or 0.0)):
                kill_server(pid, "waits for a state transfer, and no donor is left")

    def _read_starting_state(self) -> MemberState:
        return records.read_or(MemberState, self.facts.starting_file, MemberState(BUSY, reason=self._down_reason))

    def _record_membership(self, server: ServerStatus, view_id: str) -> None:
        """Record the cluster's members, and the primary component (``view_id``) in which this member is synced.

        `force.py` reads the members, and `run.py` reads the component.
        """
        if self._record_thread.is_alive():
            return
        membership = read_membership_record(self.facts)
        is_unchanged = (server.members, view_id) == (membership.members, membership.synced_view_id)
        if is_unchanged and time.monotonic() - self._recorded_at_s < MEMBERSHIP_RECORD_INTERVAL_S:
            return
        self._recorded_at_s = time.monotonic()
        membership = MembershipRecord(
            server.members, membership.last_seen | dict.fromkeys(server.members, time.time()), view_id
        )
        # Write in another thread, because a busy disk may take longer than `STATUS_VALID_S` to flush the file.
        self._record_thread = threading.Thread(target=self._write_when_applied, args=(membership,), daemon=True)
        self._record_thread.start()

    def _write_when_applied(self, membership: MembershipRecord) -> None:
        """Write the record once the server has applied all received changes. On failure a later poll tries again.

        Galera reports "synced" even while received commits still wait in memory. If the record were written at once
        and this member then crashed, the record would wrongly claim that the member has those commits. They might
        exist only on the disk of a writer that has left.
        """
        with suppress(HostError), closing(Session()) as session:
            session.query("SET wsrep_dirty_reads = OFF, wsrep_sync_wait = 1")
            session.query(_MEMBERS_QUERY, MEMBERSHIP_RECORD_INTERVAL_S)
            records.write(self.facts.membership_file, membership)

    def role(self) -> str:
        """Return this member's role, or "" if it has none or its status is stale."""
        server = self._server
        is_fresh = time.monotonic() - self._status_at_s < STATUS_VALID_S
        return role_of(self.facts.host, server) if server and is_fresh else ""

    def is_read_only(self) -> bool:
        """Return whether this member is not meant to take writes, like all members of a standby site."""
        server = self._server
        return not server or server.read_only

    def is_draining(self) -> bool:
        """Return whether a switchover is draining this member."""
        return time.monotonic() < records.read_or(DrainMarker, self.facts.drain_file, DrainMarker()).until_s

    def metrics(self) -> str:
        """Return this member's metrics page."""
        role = self.role()
        writes = role == WRITER and not self._second_copy.is_alone
        return render_metrics(self._metrics, serves=bool(role), writes=writes)

    def state(self) -> MemberState:
        """Return the state that is served at ``/state``."""
        try:
            restore, ended_histories = read_last_restore(), read_ended_histories(self.facts)
        except HostError as error:
            # Answer anyway. If this member did not answer, an operator might declare it lost.
            restore, ended_histories = Restore(phase=DAMAGED, description=str(error)), frozenset()
        archived_restore = records.read_or(Restore, ARCHIVED_BINLOG_FILE, Restore())
        state = replace(self._build_server_state(ended_histories), restore=restore if restore.phase else None)
        if state.phase != READY:
            # The state of a `READY` member stays exactly as `run.py` published it, so that all members choose the
            # bootstrapping member from the same information.
            state = replace(state, damage=read_damage())
        # `restore.py` gives ``archived_restore`` a description only if no repository received all of the binlog.
        return replace(
            state,
            archived_restore_id=archived_restore.planned_at,
            unarchived_restore_id=archived_restore.planned_at if archived_restore.description else None,
        )

    def _build_server_state(self, ended_histories: frozenset[str]) -> MemberState:
        starting_state, server = self._read_starting_state(), self._server
        if starting_state.phase in (READY, RESTORING):
            return starting_state
        if server is None or time.monotonic() - self._status_at_s > STATUS_VALID_S:
            # If the server has already joined the cluster, it is hanging, and ``starting_state`` is stale.
            hang_reason = ", and ".join(filter(None, ("hangs: it does not answer", self.guard.describe_trouble())))
            return MemberState(BUSY, reason=hang_reason) if self.guard.is_member else starting_state
        return MemberState(
            phase=RUNS if server.is_primary else BUSY,
            role=self.role(),
            reason="" if server.is_primary else NO_QUORUM,
            cluster=server.cluster,
            position=server.position,
            ended_histories=ended_histories,
            wsrep_state=server.wsrep_state,
            members=tuple(name for name in server.members if name in self.facts.members),
            arbitrators=tuple(name for name in server.members if name not in self.facts.members),
            writer=server.writer,
            read_only=server.read_only,
            is_alone=self._second_copy.is_alone and server.serves and not server.read_only,
            trouble=self.guard.describe_trouble(),
            slow_change=self.survey.slow_change,
            tables=self.survey.tables,
        )


class StatusHandler(BaseHTTPRequestHandler):
    """The handler of one HTTP request."""

    server_version, sys_version = "holdfast", ""

    def __init__(self, member: MemberMonitor, connection: ssl.SSLSocket) -> None:
        self.member = member
        # The base constructor answers the request. It needs neither the client's address nor an HTTP server object.
        super().__init__(connection, ("", 0), None)  # type: ignore[arg-type]

    def do_GET(self) -> None:
        """Answer a request for the state, the metrics, or a role."""
        if self.path == "/state":
            state = self.member.state()
            if state.phase == RUNS and "Holdfast-Drift" in self.headers:
                state = replace(state, drift=self.member.drift.run(), quarantines=list_quarantines(DATA))
                state = replace(state, limits=self.member.survey.limits)
            self._respond(200, json.dumps(dump_without_none(state)))
        elif self.path == "/metrics":
            self._respond(200, self.member.metrics())
        else:
            role = self.member.role()
            self._respond(self._health_check_status(role), role)

    def _health_check_status(self, role: str) -> int:
        """Return the HTTP status for a router's check of the role in the path, given this member's ``role``."""
        if not role or (role != WRITER and self.member.substitute):
            return 503
        if self.path == f"/{role}" or (self.path == "/serves" and not self.member.is_read_only()):
            return 404 if self.member.is_draining() else 200
        return 503

    def _respond(self, status: int, text: str) -> None:
        body = f"{text}\n".encode()
        self.send_response(status)
        # Prometheus rejects a response without a known content type.
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Log nothing, because routers ask several times a second."""


def main(facts: GaleraFacts) -> None:
    """Poll the server and answer requests, until systemd stops this daemon."""
    member = MemberMonitor(facts, Session())
    https_server = peers.TlsServer(facts.tls_folder, partial(StatusHandler, member), REQUEST_TIMEOUT_S, mutual=False)
    https_server.listen((facts.members[facts.host], facts.status_port))
    member.guard.start()
    peers.run_in_background(member.survey.watch)
    peers.run_in_background(CorruptionDetector().watch)
    for _ in polls(FOREVER, POLL_S):
        member.reconcile()


if __name__ == "__main__":
    main(read_facts(sys.argv[1]))
