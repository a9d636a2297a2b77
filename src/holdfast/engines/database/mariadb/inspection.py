"""Find out why requests are waiting in MariaDB, for `holdfast diagnose`."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection
from holdfast.core.contract.templates import render
from holdfast.engines.database.inspection import DatabaseInspector
from holdfast.engines.database.mariadb.activity import LITERAL, REPLICATION_WAIT, describe_wait
from holdfast.engines.database.mariadb.names import own_names
from holdfast.engines.database.mariadb.service.key_query import KEYS_QUERY
from holdfast.engines.database.mariadb.settings import split_parameters
from holdfast.engines.database.mariadb.spec import GaleraOptions, is_arbitrator

# With --force, a statement that fails or times out is skipped, and the remaining statements still run.
_CLIENT_OPTIONS = ("--skip-ssl", "-BN", "--raw", "--unbuffered", "--force", "--default-character-set=utf8mb4")


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspection of a member.

    The inspection works even when ``max_connections`` is reached: MariaDB reserves one more session for a superuser.
    """
    if is_arbitrator(context):
        return ()
    names = own_names(context)
    inspector = DatabaseInspector(
        engine="MariaDB",
        host=context.host.name,
        host_names={host.address: host.name for host in context.spec.hosts},
        client_argv=("mariadb", *names.defaults_options, "-e"),
        literal=LITERAL,
        describe_wait=describe_wait,
        replication_wait=REPLICATION_WAIT,
        named_lock_wait="User lock",
    )
    _, dynamic_parameters = split_parameters(GaleraOptions.of(context.layer))
    script = render(
        __package__,
        "inspection.sql.j2",
        # The server may reformat values other than numbers and keywords, so such values cannot be compared.
        expected={name: value if value.isalnum() else "" for name, value in dynamic_parameters.items()},
        has_sites=bool(context.spec.sites),
        keys_query=KEYS_QUERY,
    )
    return (inspector.make_inspection(names.client_argv("mariadb", *_CLIENT_OPTIONS), script),)
