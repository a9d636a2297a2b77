"""Find out why requests to PostgreSQL are slow or blocked."""

from holdfast.components.database_inspection import DatabaseInspector
from holdfast.components.postgres.accounts import list_accounts
from holdfast.components.postgres.activity import LITERAL, REPLICATION_WAIT, describe_wait
from holdfast.components.postgres.defaults import list_measured_parameters
from holdfast.components.postgres.names import own_names
from holdfast.components.postgres.service.key_query import KEYS_SCRIPT
from holdfast.components.postgres.service.pinned import SUPERUSER_SESSION
from holdfast.components.postgres.spec import PostgresOptions
from holdfast.model.component import Context
from holdfast.model.inspection import Inspection
from holdfast.model.templates import render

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
