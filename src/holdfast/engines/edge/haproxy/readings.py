"""Turn the answers to the probes of HAProxy (the *router*) into `Reading` objects, which describe its health."""

import csv
from collections.abc import Collection, Sequence

from holdfast.core.contract.hooks.limits import warn_of_limits
from holdfast.core.contract.hooks.modes import MODE_FACT_PREFIX
from holdfast.core.contract.probes import Answer, Output, Reading, State
from holdfast.core.contract.warnings import by_code

# Keyed by the kind of backend. If a layer has a custom name, its backends are called KIND-NAME.
_DISPLAY_NAMES = {"sql_leader": "leader", "sql_replicas": "replicas", "cache_primary": "cache"}
# Each host may open a limited share of a database's connections. A warning appears when it uses this fraction of its
# share. The threshold is high, because connection pools normally keep most of their connections open.
_CONNECTION_WARNING_FRACTION = 0.9


def read_haproxy(answer: Answer, multi_writer_backends: Collection[str] = ()) -> Reading:
    """Read which servers of each backend are up.

    In ``multi_writer_backends`` every server takes writes, so it is normal that several of them are up.
    """
    if not answer.get("body", "").startswith("# pxname"):
        return Reading(State.DOWN, reason=f"does not answer: {answer.get('error', 'no statistics')}")
    # In HAProxy's statistics, "pxname" names the backend, "svname" the server, and "bck" flags a backup server.
    rows = list(csv.DictReader(answer["body"].removeprefix("# ").splitlines()))
    backends = _parse_backends(rows)
    up_servers = {
        backend: sorted(name for name, is_up in servers.items() if is_up) for backend, servers in backends.items()
    }
    problems = []
    for backend, servers in up_servers.items():
        servers_in_use = servers[:1] if backend in multi_writer_backends else servers
        if problem := _describe_problem(backend, servers_in_use, len(backends[backend])):
            problems.append(problem + ("" if servers else _explain_lateness(backend, rows)))
    facts = {_display_name(backend): ", ".join(servers) for backend, servers in up_servers.items()}
    # An unavailable application server does not degrade the router. The application's own probe reports it.
    if unavailable_servers := _unavailable_web_servers(rows):
        facts["out of use"] = unavailable_servers
    usage = _connection_shares(rows)
    state = State.DEGRADED if problems else State.OK
    warnings = by_code(warn_of_limits(usage, _CONNECTION_WARNING_FRACTION))
    return Reading(state, reason="; ".join(problems), facts=facts | usage, warnings=warnings)


def _connection_shares(rows: Sequence[dict[str, str]]) -> dict[str, str]:
    """Return a fact for each database: how much of its share of the leader's connections this host uses."""
    facts = {}
    for row in rows:
        is_database_server = row["pxname"].startswith("sql_leader") and row["svname"] != "BACKEND"
        # "scur" is the current number of sessions, and "slim" is their limit.
        if is_database_server and row.get("slim") and _is_up(row["status"]):
            database = row["pxname"].partition("-")[2] or "the database"
            facts[f"share of connections to {database}"] = f"{int(row['scur']) / int(row['slim']):.2f}"
    return facts


def _display_name(backend: str) -> str:
    """Return a backend's name for display: ``leader``, or ``newsdb leader`` for a database called newsdb."""
    kind, _, layer = backend.partition("-")
    return layer if layer and kind == "cache_primary" else f"{layer} {_DISPLAY_NAMES[kind]}".strip()


def _parse_backends(rows: Sequence[dict[str, str]]) -> dict[str, dict[str, bool]]:
    """Return for each backend its servers, and whether each is up. The leader does not count as a replica."""
    backends: dict[str, dict[str, bool]] = {}
    for row in rows:
        kind = row["pxname"].partition("-")[0]
        is_stand_in = kind == "sql_replicas" and row["bck"] != "0"
        if kind in _DISPLAY_NAMES and row["svname"] not in ("FRONTEND", "BACKEND") and not is_stand_in:
            backends.setdefault(row["pxname"], {})[row["svname"]] = _is_up(row["status"])
    return backends


def _is_up(status: str) -> bool:
    # "no check" is the status of a server that is up while its check is paused.
    return status.startswith(("UP", "no check"))


def _unavailable_web_servers(rows: Sequence[dict[str, str]]) -> str:
    """Return the application servers that get no requests."""
    return ", ".join(
        f"{row['pxname'].removeprefix('web_')} on {row['svname']}"
        for row in rows
        if row["pxname"].startswith("web_") and row["bck"] == "0" and row["svname"] != "BACKEND"
        if not _is_up(row["status"])
    )


def _describe_problem(backend: str, up_servers: list[str], server_count: int) -> str:
    kind, _, layer = backend.partition("-")
    if kind == "sql_replicas":
        # A single server is the leader and has no replica.
        return "" if up_servers or server_count == 1 else f"no {layer or 'database'} replica is reachable"
    role = f"{layer or 'database'} leader" if kind == "sql_leader" else f"{layer or 'cache'} primary"
    if not up_servers:
        return f"no {role} is reachable"
    return "" if len(up_servers) == 1 else f"{' and '.join(up_servers)} both say they are the {role}"


def _explain_lateness(backend: str, rows: Sequence[dict[str, str]]) -> str:
    """Return a remark if a backend's servers take connections, but are too late with the TLS handshake (L6TOUT)."""
    own_rows = (row for row in rows if row["pxname"] == backend)
    late_servers = [row["svname"] for row in own_rows if "L6TOUT" in row.get("check_status", "")]
    return f" in time: this host or {', '.join(late_servers)} is overloaded or frozen" if late_servers else ""


def read_relays(output: Output, units: Sequence[str]) -> Reading:
    """Read whether the units of the TLS relays (see `relays.py`) are active."""
    if len(states := output.stdout.split()) != len(units):
        return Reading(State.UNKNOWN, reason=output.no_answer_message)
    if inactive_units := [unit for unit, state in zip(units, states, strict=True) if state != "active"]:
        reason = f"{inactive_units[0]} does not run: applications without TLS cannot reach their database"
        return Reading(State.DEGRADED, reason=reason)
    return Reading(State.OK)


def read_modes(answer: Answer) -> Reading:
    """Read which applications are not open to visitors. Such a mode is deliberate, so the state is always OK."""
    return Reading(State.OK, facts={MODE_FACT_PREFIX + name: mode for name, mode in answer["modes"].items()})


def read_drained(answer: Answer) -> Reading:
    """Read which servers an operator or an apply has drained."""
    if names := ", ".join(path.rpartition("/")[2] for path in answer["drained"]):
        return Reading(State.DEGRADED, reason=f"taken out of use: {names}", facts={"drained": names})
    return Reading(State.OK)
