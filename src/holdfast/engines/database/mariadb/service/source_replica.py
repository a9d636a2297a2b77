"""Replicate from the old server during a live import, using MariaDB's built-in replication.

`replication.py` defines a named replication connection for the link between two sites. This module reuses it, which
is safe because a cluster with two sites cannot run a live import. All functions may raise HostError.
"""

from holdfast.core.contract.hooks.live_import import FollowJob
from holdfast.host.errors import HostError
from holdfast.host.waiting import wait_until

from . import replication
from .import_state import ImportState
from .layer_names import DOMAINS_PER_SITE
from .replication import CONNECTION, TIMEOUT_S, read_link
from .session import Session, quoted
from .source_changes import import_name, source_password
from .source_session import Position, list_tables

_STATUS = f"SELECT {{}} FROM information_schema.SLAVE_STATUS WHERE Connection_name = {CONNECTION}"  # noqa: S608


def find_resume_gtids(state: ImportState, logged_gtids: str, cluster_domain: int) -> str:
    """Return the GTID position from which this member resumes replication. ``logged_gtids`` is its binlog's position.

    Every member logs a replicated transaction under the old server's GTID, so its binlog shows how far replication
    has come. Two kinds of logged GTIDs are ignored: those in the cluster's own domains, and ``state.stale_gtids``,
    which are left over from an earlier attempt. For a domain without a usable GTID, the position of the copied
    snapshot (``state.gtids``) applies.
    """
    gtids = {gtid.partition("-")[0]: gtid for gtid in filter(None, state.gtids.split(","))}
    new_gtids = set(logged_gtids.split(",")) - set(state.stale_gtids.split(","))
    for gtid in filter(None, new_gtids):
        domain = gtid.partition("-")[0]
        if not cluster_domain <= int(domain) < cluster_domain + DOMAINS_PER_SITE:
            gtids[domain] = gtid
    return ",".join(sorted(gtids.values()))


def connect(session: Session, job: FollowJob, state: ImportState) -> None:
    """Start replicating the old database into the application's database in the cluster."""
    if job.facts["product"] == "MySQL":
        start = f"MASTER_LOG_FILE = {quoted(state.file)}, MASTER_LOG_POS = {state.offset}, MASTER_USE_GTID = no"
    else:
        ((logged_gtids, domain),) = session.rows("SELECT @@gtid_binlog_pos, @@server_id")
        gtids = find_resume_gtids(state, logged_gtids, int(domain))
        session.query(f"SET GLOBAL gtid_slave_pos = {quoted(gtids)}", TIMEOUT_S)
        start = "MASTER_USE_GTID = slave_pos"
    # Sequences are not replicated. Their values are copied at the cutover instead.
    sequences = ",".join(f"{job.database}.{name}" for name in list_tables(session, job.database, "SEQUENCE"))
    for statement in (
        f"""CHANGE MASTER {CONNECTION} TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {job.tunnel_port}, MASTER_SSL = 0,
            MASTER_USER = '{import_name(job)}', MASTER_PASSWORD = {quoted(source_password(job))},
            MASTER_CONNECT_RETRY = 1, MASTER_HEARTBEAT_PERIOD = 5, {start}""",
        f"SET default_master_connection = {CONNECTION}",
        f"SET GLOBAL replicate_rewrite_db = {quoted(f'{job.source_database}->{job.database}')}",
        # Filter by database, not by table. With a table filter, this member would skip a CREATE USER only after
        # Galera had already sent it to the other members.
        f"SET GLOBAL replicate_do_db = {quoted(job.database)}",
        f"SET GLOBAL replicate_ignore_table = {quoted(sequences)}",
        "START SLAVE",
    ):
        session.query(statement, TIMEOUT_S)


def disconnect(session: Session) -> None:
    """End the replication, if there is any. Clear its filters too, or they would affect a later standby site."""
    if read_link(session).address:
        session.query(f"SET default_master_connection = {CONNECTION}", TIMEOUT_S)
        session.query("STOP SLAVE", TIMEOUT_S)
        for name in ("rewrite_db", "do_db", "ignore_table"):
            session.query(f"SET GLOBAL replicate_{name} = ''", TIMEOUT_S)
        replication.disconnect(session)


def read_lag(session: Session) -> tuple[float | None, str]:
    """Return ``(lag in seconds, "")``; or ``(None, last connection error)`` if no changes arrive."""
    ((lag_s, error),) = session.rows(_STATUS.format("Seconds_Behind_Master, Last_IO_Error"))
    return (float(lag_s), "") if lag_s else (None, error)


def pause(session: Session) -> None:
    """Stop applying changes. They are still received."""
    session.query(f"STOP SLAVE {CONNECTION} SQL_THREAD", TIMEOUT_S)


def resume(session: Session, until: Position | None = None) -> None:
    """Apply changes again, all of them or those up to a position."""
    limit = f"UNTIL MASTER_LOG_FILE = {quoted(until.file)}, MASTER_LOG_POS = {until.offset}" if until else ""
    session.query(f"START SLAVE {CONNECTION} {limit}", TIMEOUT_S)


def wait_for_position(session: Session, position: Position, timeout_s: float) -> None:
    """Wait until all changes up to a position have been applied."""

    def has_arrived() -> bool:
        if error_code := read_link(session).broken:
            raise HostError(f"replication has ended with error {error_code}, so the database will be copied again")
        for file, offset in session.rows(_STATUS.format("Relay_Master_Log_File, Exec_Master_Log_Pos")):
            return bool(file) and Position.at(file, offset) >= position
        raise HostError("this member no longer replicates")

    wait_until("the copy to catch up with the old server", has_arrived, timeout_s, interval_s=0.02)
