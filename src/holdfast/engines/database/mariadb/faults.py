"""The Galera-specific faults that drills inject, and the log messages that mark the steps of its failover."""

from holdfast.common.quoting import shell_argv
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import Evidence, Fault, Injection, Milestone
from holdfast.engines.database.mariadb.names import own_names
from holdfast.engines.database.mariadb.spec import is_arbitrator
from holdfast.engines.fault_injections import expect_output, kill_unit, on_each_host

MILESTONES = (
    Milestone("detect", "mariadb*.service", r"suspecting node"),
    Milestone("elect", "mariadb*.service", r"New cluster view|view\(view_id\(PRIM"),
    Milestone("promote", "galera-status*.service", r"asked to be the next"),
)
# Kills the server's unit ($1) and empties its data directory ($2). The server restarts and gets a state transfer.
_DELETE_DATA_SCRIPT = """
systemctl kill --kill-whom=all --signal=KILL "$1"
find "$2" -mindepth 1 -delete
"""


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the faults of this engine."""
    names = own_names(contexts[0])
    delete_argv = shell_argv(_DELETE_DATA_SCRIPT, names.unit, names.data)
    data_hosts = {context.host.name for context in contexts if not is_arbitrator(context)}
    journal_argv = ("journalctl", "--quiet", "--output=cat", "--since=-60s", f"--unit={names.unit}")
    evidence = Evidence(journal_argv, expect_output("has position -1", "the server found no data"), timeout_s=30.0)
    return (
        Fault(
            "galera-crash",
            title="kill MariaDB on {hosts}",
            target="leader",
            promise="another member takes the writes, and nothing acknowledged is lost",
            diagnosis="MariaDB on {hosts} was killed by signal 9; systemd started it again",
            injections=on_each_host(data_hosts, lambda host: kill_unit(host, names.unit)),
            codes=("A1",),
        ),
        Fault(
            "galera-empty",
            title="delete all data of MariaDB on {hosts}",
            target="sync_standby",
            promise="the emptied member gets a copy from another member; clients are not affected",
            diagnosis="all data of MariaDB on {hosts} was deleted",
            injections=on_each_host(
                data_hosts,
                lambda host: Injection(host, (delete_argv,), heal=(), evidence=(evidence,)),
            ),
            is_drill=True,
        ),
    )
