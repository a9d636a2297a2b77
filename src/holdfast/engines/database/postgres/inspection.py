"""Find out why requests to PostgreSQL are slow or blocked."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection
from holdfast.core.contract.templates import render
from holdfast.engines.database.inspection import DatabaseInspector
from holdfast.engines.database.postgres.accounts import list_accounts
from holdfast.engines.database.postgres.activity import LITERAL, REPLICATION_WAIT, describe_wait
from holdfast.engines.database.postgres.defaults import list_measured_parameters
from holdfast.engines.database.postgres.names import own_names
from holdfast.engines.database.postgres.service.key_query import KEYS_SCRIPT
from holdfast.engines.database.postgres.service.pinned import SUPERUSER_SESSION
from holdfast.engines.database.postgres.spec import PostgresOptions

# The timeouts are short, so that one blocked query of the inspection does not keep its other queries from running.
_SESSION = f"{SUPERUSER_SESSION} -c statement_timeout=2s -c lock_timeout=200ms"


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspection of one database server.

    The inspection connects as the superuser, so it works even when applications have used up their connections.
    """
    names = own_names(context)
    inspector = DatabaseInspector(
        engine="PostgreSQL",
        host=context.host.name,
        host_names={host.address: host.name for host in context.spec.hosts},
        client_argv=("runuser", "-u", "postgres", "--", "psql", names.conninfo(), "-c"),
        literal=LITERAL,
        describe_wait=describe_wait,
        replication_wait=REPLICATION_WAIT,
        named_lock_wait="Lock:advisory",
    )
    script = render(
        __package__,
        "inspection.sql.j2",
        accounts=list_accounts(context),
        measured=list_measured_parameters(PostgresOptions.of(context.layer)),
        keys_script=KEYS_SCRIPT,
    )
    return (inspector.make_inspection(("env", "--chdir=/", f"PGOPTIONS={_SESSION}", *names.psql_argv), script),)
