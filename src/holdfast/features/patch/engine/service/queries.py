"""Queries between the patchers of different hosts.

A query is one word (`_compute_answer` lists them), and its answer is a line of JSON. No query changes the answering
host.
"""

import json
import socket
import ssl
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.probes import Reading, State
from holdfast.features.patch.types import Phase
from holdfast.host import peers, records
from holdfast.host.activity import measure_disk_bytes
from holdfast.host.dcs import DcsError
from holdfast.host.errors import HostError
from holdfast.host.health import collect_readings

from . import lock
from .gate import ClusterHealth, MemberHealth, with_suspects
from .releases import LiveRelease, read_live_releases
from .state import CLAIM_FILE, SETTINGS_FOLDER, PatcherSettings, last_turn

T = TypeVar("T")
TLS = SETTINGS_FOLDER / "patch"
ANSWERS_SOCKET = "/run/holdfast-patch-answers.sock"
APPLY_LOCK_FILE = Path("/run/holdfast-apply.lock")
CONNECT_TIMEOUT_S, ANSWER_TIMEOUT_S = 10.0, 60.0


@stored_keys(is_patching="patching", has_failed="failed", is_locked="locked", rejected_versions="rejected")
class PatchStatus(NamedTuple):
    """A host's answer to the queries ``progress`` and ``health``.

    - ``is_patching``, ``has_failed``: whether its turn at patching is in progress, or has failed.
    - ``is_locked``: whether an operator has locked the host, in order to change the cluster.
    - ``rejected_versions``: the package versions that it has rolled back.
    - ``members``: the health of its members; filled only for the query ``health``.
    """

    is_patching: bool
    has_failed: bool
    is_locked: bool
    rejected_versions: Sequence[str]
    members: Sequence[MemberHealth] = ()


def query_health(settings: PatcherSettings) -> ClusterHealth:
    """Query the health of all hosts."""
    ask = partial(query_host, PatchStatus, settings, query="health")
    other_statuses, errors = peers.query_peers((host for host in settings.addresses if host != settings.host), ask)
    answers = dict(other_statuses)
    # Query this host last, when the threads for the other hosts have ended: probes fork, and that is unsafe while
    # threads are running.
    try:
        answers[settings.host] = ask(settings.host)
    except HostError as error:
        errors[settings.host] = str(error)
    return ClusterHealth(
        host=settings.host,
        members=[replace(member, host=host) for host, answer in answers.items() for member in answer.members],
        host_errors=list(errors.values()),
        patching_hosts=[host for host, answer in other_statuses.items() if answer.is_patching],
        failed_hosts=[host for host, answer in other_statuses.items() if answer.has_failed],
        locked_hosts=[host for host, answer in answers.items() if answer.is_locked],
        rejected_versions=frozenset(version for answer in answers.values() for version in answer.rejected_versions),
    )


def query_dcs(settings: PatcherSettings, query: str) -> dict[str, str]:
    """Query the hosts that run the dcs, starting with this host, until one answers. Raises HostError."""
    reasons = []
    for host in sorted(settings.dcs_endpoints, key=lambda name: name != settings.host):
        try:
            return query_host(dict[str, str], settings, host, query)
        except HostError as error:
            reasons.append(str(error))
    raise HostError("; ".join(reasons))


def query_host(record_type: type[T], settings: PatcherSettings, host: str, query: str) -> T:
    """Query a host, and return its answer as ``record_type``. Raises HostError."""
    try:
        if host == settings.host:
            answer = records.dump(_compute_answer(settings, host, query))
        else:
            answer = _ask_remote(settings, host, query)
    except peers.PEER_ERRORS as error:
        raise HostError(f"{host} does not answer: {error}") from error
    if isinstance(answer.get("error"), str):
        raise HostError(f"{host}: {answer['error']}")
    return records.load(record_type, answer)


def _ask_remote(settings: PatcherSettings, host: str, query: str) -> dict[str, Any]:
    address, tls_context = settings.addresses[host], peers.client_tls_context(TLS)
    with peers.open_tls_socket((address, settings.port), address, tls_context, CONNECT_TIMEOUT_S) as connection:
        connection.sendall(query.encode())
        return next(peers.receive(dict[str, Any], connection, ANSWER_TIMEOUT_S))


def serve(settings: PatcherSettings) -> None:
    """Serve the connection on standard input if it comes from a host of the cluster.

    This runs unprivileged, so it forwards the query to `answer_forwarded`, which runs as root.
    """
    server = peers.TlsServer(TLS, partial(_forward_query, settings), CONNECT_TIMEOUT_S)
    server.serve_connection(socket.socket(fileno=0))


def _forward_query(settings: PatcherSettings, connection: ssl.SSLSocket) -> None:
    certificate: Any = connection.getpeercert()
    for host, address in settings.addresses.items():
        if ("IP Address", address) in certificate["subjectAltName"]:
            query = connection.recv(64)
            with socket.socket(socket.AF_UNIX) as local_socket:
                local_socket.connect(ANSWERS_SOCKET)
                local_socket.sendall(host.encode() + b" " + query)
                peers.send(connection, next(peers.receive(dict[str, Any], local_socket, ANSWER_TIMEOUT_S)))


def answer_forwarded(settings: PatcherSettings, local_socket: socket.socket) -> None:
    """Answer the query that `serve` forwards as ``HOST WORD``, and close the connection. Runs as root."""
    with local_socket:
        requester, _, query = local_socket.recv(256).decode(errors="replace").partition(" ")
        if requester in settings.addresses:
            peers.send(local_socket, _compute_answer(settings, requester, query))


def _compute_answer(
    settings: PatcherSettings, requester: str, query: str
) -> PatchStatus | dict[str, str] | dict[str, LiveRelease]:
    try:
        match query:
            case "progress":
                return _read_status()
            case "health":
                return _read_status(_probe_members(settings))
            case "releases":
                return read_live_releases()
            case "lock" if settings.host in settings.dcs_endpoints:
                return {"holder": lock.take(settings, requester)}
            case "unlock" if settings.host in settings.dcs_endpoints:
                lock.release(settings, requester)
                return {}
    except DcsError as error:
        return {"error": str(error)}
    return {"error": "unknown query; the hosts may be configured differently: check with holdfast plan"}


def _read_status(members: Sequence[MemberHealth] = ()) -> PatchStatus:
    turn = last_turn()
    return PatchStatus(
        is_patching=CLAIM_FILE.exists() or turn.phase not in (Phase.DONE, Phase.FAILED),
        has_failed=turn.phase is Phase.FAILED,
        is_locked=APPLY_LOCK_FILE.exists() and bool(APPLY_LOCK_FILE.read_text()),
        rejected_versions=[update.apt_argument for update in turn.updates if turn.is_rollback],
        members=members,
    )


def _probe_members(settings: PatcherSettings) -> list[MemberHealth]:
    probes = json.loads(Path(settings.probes_file).read_text())
    reading_by_member = collect_readings(probes, scale_timeout=True)
    members = []
    for member in settings.members:
        reading = reading_by_member.get(member.name, Reading(State.OK))
        progress = reading.gate_progress
        if progress and progress.done_bytes is None:
            # The engine reports no byte count, so the disk traffic of its units shows whether it makes progress.
            units = (unit for probe in probes if probe["member"] == member.name for unit in probe["units"])
            progress = replace(progress, done_bytes=measure_disk_bytes(units))
        health = MemberHealth(
            component=member.name,
            host=settings.host,
            vital=member.vital and not reading.minor_failed_units,
            state=reading.state,
            reason=reading.reason,
            is_leader=reading.role in member.roles,
            is_standby=reading.role in member.standby_roles,
            is_full_copy=reading.is_full_copy,
            application=member.application,
            minor_units=reading.minor_failed_units,
            progress=progress,
            lock_waits_s=reading.lock_waits_s,
        )
        members.append(health)
    return with_suspects(members, last_turn())
