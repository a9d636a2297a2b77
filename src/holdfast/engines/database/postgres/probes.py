"""Probe a member's health through Patroni: its role, timeline and lag, and the reason for any problem."""

from collections.abc import Mapping
from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Probe, Reading, Watch, WatchSample, call_of, own_collector
from holdfast.core.contract.templates import render
from holdfast.engines.database.inspection import make_inspection
from holdfast.engines.database.postgres.accounts import list_accounts, render_drift_query
from holdfast.engines.database.postgres.defaults import has_statement_totals, list_measured_parameters
from holdfast.engines.database.postgres.inspection import read_sessions, read_totals
from holdfast.engines.database.postgres.names import api_url, own_names
from holdfast.engines.database.postgres.readings import read_postgres
from holdfast.engines.database.postgres.service.key_query import KEYS_SCRIPT
from holdfast.engines.database.postgres.service.pinned import SUPERUSER_SESSION
from holdfast.engines.database.postgres.spec import PostgresOptions
from holdfast.engines.database.statements import statement_inspections

# On a leader, the query writes a message to the WAL and commits it. Like a client's write, that commit waits for the
# replicas. A deposed leader has no replicas left, so it does not answer. The timeline is read from the first eight
# digits of the name of the WAL file that receives the message.
_LEADER_QUERY = """select case when pg_is_in_recovery() then 'replica' else 'leader '
    || ('x' || left(pg_walfile_name(pg_logical_emit_message(true, 'holdfast', '')), 8))::bit(32)::int end;"""
# The timeouts are short, so that one blocked query of an inspection does not keep its other queries from running.
_INSPECTION_SESSION = f"{SUPERUSER_SESSION} -c statement_timeout=2s -c lock_timeout=200ms"


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe for a member's own state, its view of the cluster, and anything that blocks replication."""
    names = own_names(context)
    paths = {
        "tls": names.tls,
        "data": names.data,
        "hold": names.hold_file,
        "bootstrap": names.bootstrap_file,
        "skipped_patches": names.skipped_patches_file,
        "corrupt_marker": names.corrupt_marker,
        "maintenance": f"/run/{names.maintenance_name}",
    }
    query = render(__package__, "probe.sql.j2", names=names, drift=render_drift_query(context))
    collector = own_collector(__package__, url=api_url(context), paths=paths, psql_argv=names.psql_argv, query=query)
    rebuild_command = f"holdfast host replace {context.host.name} --layer {context.layer.name}"
    reader = partial(
        read_postgres,
        patronictl=names.patronictl,
        rebuild_command=rebuild_command,
        is_only_member=len(context.peers) == 1,
    )
    units = (names.unit, names.guard_unit) if len(context.peers) > 1 else (names.unit,)
    return (Probe("postgres", collector, reader, units),)


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspections of one database server.

    They connect as the superuser, so they work even when applications have used up their connections.
    """
    names, host, options = own_names(context), context.host.name, PostgresOptions.of(context.layer)
    script = render(
        __package__,
        "inspection.sql.j2",
        accounts=list_accounts(context),
        measured=list_measured_parameters(options),
        keys_script=KEYS_SCRIPT,
    )
    read = call_of(
        read_sessions,
        host=host,
        host_names={server.address: server.name for server in context.spec.hosts},
        client_argv=("runuser", "-u", "postgres", "--", "psql", names.conninfo(), "-c"),
    )
    argv = ("env", "--chdir=/", f"PGOPTIONS={_INSPECTION_SESSION}", *names.psql_argv)
    query = render(__package__, "statements.sql.j2")
    statements = statement_inspections(argv, query, "pg_sleep", call_of(read_totals, host=host))
    return (make_inspection(argv, script, read), *(statements if has_statement_totals(options) else ()))


def watches(context: Context) -> tuple[Watch, ...]:
    """Return the check that a drill repeats to find out whether this member acts as the leader.

    The check tries a commit. The role that PostgreSQL or Patroni reports is not reliable: a leader that was frozen
    and has been replaced still reports itself as the leader when it wakes up.
    """
    query = " ".join(_LEADER_QUERY.split())
    # The watch keeps one psql session open during a drill. The session ends when the server stops or a query fails.
    argv = ("env", "PGAPPNAME=holdfast-watch", *own_names(context).psql_argv, "-v", "ON_ERROR_STOP=1")
    layer = context.layer.name
    return (Watch(f"{layer} leader", f"leads the {layer}", argv, query, read_leader_sample),)


def read_leader_sample(answer: str) -> WatchSample | None:
    """Parse one answer of the watch: ``leader`` with its timeline, or ``replica``."""
    role, _, timeline = answer.partition(" ")
    if role == "leader" and timeline.isdigit():
        return WatchSample(has_role=True, tenure=f"timeline {timeline}")
    return WatchSample(has_role=False) if answer == "replica" else None


def reason_not_to_replace(other_readings: Mapping[Member, Reading]) -> str:
    """Return why a member must not be replaced, or "", given the readings of the other members.

    If none of them leads, this member may have the only complete copy of the data.
    """
    if any(reading.role in ("leader", "standby leader") for reading in other_readings.values()):
        return ""
    return "no other member leads, so the newest data may exist only on this member's disk"
