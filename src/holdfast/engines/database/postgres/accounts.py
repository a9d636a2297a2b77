"""The roles that a database server should have, and the query that detects manual changes (*drift*)."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.parts import value_mark
from holdfast.core.contract.templates import render
from holdfast.core.contract.thresholds import connection_limit
from holdfast.engines.database.postgres.database_settings import CODE_POINT_ORDER
from holdfast.engines.database.postgres.defaults import list_measured_parameters, max_connections
from holdfast.engines.database.postgres.names import ACCOUNT, own_names, stand_in_role
from holdfast.engines.database.postgres.spec import PostgresOptions
from holdfast.state.rotation import new_value_name


def list_accounts(context: Context) -> tuple[str, ...]:
    """Return the names of the applications' accounts. Each is a role that owns a database of the same name."""
    return tuple(sorted({ACCOUNT, *context.accounts}))


def list_roles(context: Context) -> list[dict[str, object]]:
    """Return the roles that the server should have, each as a dict of `Role` fields (see `service/roles.py`).

    While passwords are rotated, every role also has a stand-in: a second role that accepts the new password.
    """
    secret_prefix, owners = own_names(context).secret_prefix, list_accounts(context)
    has_several_applications = len(set(context.accounts)) > 1
    total_sessions = max_connections(PostgresOptions.of(context.layer))
    # In PostgreSQL, -1 means no limit.
    session_limit = connection_limit(total_sessions) if has_several_applications else -1
    fields_by_role: dict[str, dict[str, object]] = {
        "replicator": {"attributes": "LOGIN REPLICATION"},
        "rewinder": {"attributes": "LOGIN"},
        **{owner: {"attributes": "LOGIN", "connection_limit": session_limit} for owner in owners},
    }
    collation = PostgresOptions.of(context.layer).collation
    locale_field = {} if collation in (None, CODE_POINT_ORDER) else {"icu_locale": collation}
    roles = []
    for name, fields in fields_by_role.items():
        database_field = {"database": name, **locale_field} if name in owners else {}
        roles.append({"name": name, "password": value_mark(f"{secret_prefix}/{name}"), **database_field, **fields})
        if context.spec.rotation.overlaps:
            password = value_mark(new_value_name(f"{secret_prefix}/{name}"))
            roles.append({"name": stand_in_role(name), "password": password, "acts_as": name, **fields})
    return roles


def render_drift_query(context: Context) -> str:
    """Return a WITH clause that lists the settings and roles that were changed by hand.

    The clause defines the table ``drift (kind, what, fix)``: the kind of each change, its description, and the SQL
    that undoes it. The health probe reports these changes, and `holdfast apply` undoes them.
    """
    return render(
        __package__,
        "drift.sql.j2",
        logins=[role["name"] for role in list_roles(context)],
        trials=[f"{account}-trial" for account in list_accounts(context)],
        measured=list_measured_parameters(PostgresOptions.of(context.layer)),
    )
