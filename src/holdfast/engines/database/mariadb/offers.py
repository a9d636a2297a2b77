"""What clients need to know: how to find the database, check a member's role, and connect."""

import re
from collections.abc import Mapping

from holdfast.core.contract.hooks.live_import import Following
from holdfast.core.contract.kinds import ClientProgram
from holdfast.core.contract.sql import HttpCheck, Migrations, SqlLogin, SqlTerms
from holdfast.core.contract.templates import render
from holdfast.engines.database.mariadb.dialect import DIALECT
from holdfast.engines.database.mariadb.dump_export import DUMP_OPTIONS
from holdfast.engines.database.mariadb.dump_loading import make_dumps
from holdfast.engines.database.mariadb.names import ACCOUNT
from holdfast.engines.database.mariadb.parameters import normalize_name
from holdfast.engines.database.mariadb.service.layer_names import GaleraNames
from holdfast.engines.database.mariadb.settings import copy_options, split_parameters
from holdfast.engines.database.mariadb.spec import GaleraOptions

# Matches the parameters that change the meaning of SQL statements.
_AFFECTS_SQL = re.compile(
    "sql_mode|character_set_|collation_|lower_case_|default_time_zone|log_bin_trust_|system_versioning_"
)


def database_variables(login: SqlLogin) -> Mapping[str, str]:
    """Return an application's environment variables for its database: as URLs, and as separate values for PHP."""
    return {
        "DATABASE_URL": _format_url(login, login.leader_port),
        "DATABASE_REPLICA_URL": _format_url(login, login.replica_port),
        **login.connection_variables,
    }


def _format_url(login: SqlLogin, port: int) -> str:
    tls = f"?ssl-ca={login.ca_file}" if login.ca_file else ""
    return f"mysql://{login.account}:{login.password}@{login.host}:{port}/{login.account}{tls}"


def build_sql_terms(options: GaleraOptions, names: GaleraNames, status_port: int) -> SqlTerms:
    """Return the connection details and health checks for clients and their routers."""
    all_write = options.writers == "all"
    _, dynamic_parameters = split_parameters(options)
    parameters = frozenset(map(normalize_name, options.parameters))
    settings = {"socket": names.socket, "user": names.user, "accounts_file": names.accounts_file}
    return SqlTerms(
        environment=database_variables,
        leader=HttpCheck(status_port, "/serves" if all_write else "/writer"),
        replica=HttpCheck(status_port, "/replica"),
        account=ACCOUNT,
        secret_prefix=names.secret_prefix,
        dialect=DIALECT,
        relay="galera relay",
        default_port=3306,
        client=ClientProgram(
            "mariadb-client",
            "MYSQL_PWD",
            (
                *("mariadb", "--no-defaults", "--host=127.0.0.1", "--port={port}", "--ssl-ca={ca_file}"),
                *("--user={user}", "--database={user}", "--default-character-set=utf8mb4"),
            ),
        ),
        dumps=make_dumps(parameters),
        following=Following(
            "holdfast.engines.database.mariadb.service.following:GaleraFollower",
            (*settings.items(), ("parameters", " ".join(sorted(parameters)))),
        ),
        dump_command=names.client_argv("mariadb-dump", *DUMP_OPTIONS),
        import_account=names.tool_argv("import_account"),
        max_sessions=int(dynamic_parameters["max_connections"]),
        all_write=all_write,
        migrations=Migrations("galera migrations", "python3-pymysql", watches_locks=False, replaces_file=True),
        standalone_program=_render_standalone_script(options),
    )


def _render_standalone_script(options: GaleraOptions) -> str:
    """Return the script that runs a staging copy's server, with the parameters that affect SQL semantics."""
    startup_parameters, dynamic_parameters = split_parameters(options)
    parameters = {name: text.strip("'") for name, text in {**startup_parameters, **dynamic_parameters}.items()}
    server_options = [f"--{name}={text}" for name, text in parameters.items() if _AFFECTS_SQL.match(name)]
    # The tmpdir options are left out, because the staging server cannot access production's temporary folder.
    server_options += [
        option for option in copy_options(options) if option not in server_options and "tmpdir=" not in option
    ]
    return render(
        __package__, "standalone.sh.j2", parameters=server_options, force_key=parameters["innodb_force_primary_key"]
    )
