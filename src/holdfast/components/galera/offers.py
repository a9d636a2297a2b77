"""What clients must know of the database: how it is found, asked for its role, and spoken to."""

from collections.abc import Mapping

from holdfast.components.galera.dialect import DIALECT
from holdfast.components.galera.dump_export import DUMP_COMMAND
from holdfast.components.galera.dump_loading import DUMPS
from holdfast.components.galera.names import ACCOUNT, SECRETS, STATUS_PORT, tool
from holdfast.components.galera.settings import copy_options, parameters
from holdfast.components.galera.spec import GaleraOptions
from holdfast.model.sql import HttpCheck, SqlLogin, SqlTerms
from holdfast.model.templates import program, render


def environment(login: SqlLogin) -> Mapping[str, str]:
    """Return the variables by which an application finds its database: whole, or in pieces as PHP reads them."""
    return {
        "DATABASE_URL": _url(login, login.leader_port),
        "DATABASE_REPLICA_URL": _url(login, login.replica_port),
        **login.pieces,
    }


def _url(login: SqlLogin, port: int) -> str:
    tls = f"?ssl-ca={login.authority}" if login.authority else ""
    return f"mysql://{login.account}:{login.password}@{login.host}:{port}/{login.account}{tls}"


def sql(options: GaleraOptions) -> SqlTerms:
    """Return what clients and their routers must know."""
    every = options.writers == "all"
    return SqlTerms(
        environment=environment,
        leader=HttpCheck(STATUS_PORT, "/serves" if every else "/writer"),
        replica=HttpCheck(STATUS_PORT, "/replica"),
        account=ACCOUNT,
        secrets=SECRETS,
        dialect=DIALECT,
        relay=program(__package__, "relay"),
        dumps=DUMPS,
        dump_command=DUMP_COMMAND,
        import_account=tool("import_account"),
        max_sessions=int(parameters(options)[1]["max_connections"]),
        all_write=every,
        standalone=_standalone(options),
    )


def _standalone(options: GaleraOptions) -> str:
    """Return the program of a server for a staging copy, with those parameters that change what a statement means."""
    given = {name: text.strip("'") for each in parameters(options) for name, text in each.items()}
    meaning = (
        "sql_mode",
        "character_set_",
        "collation_",
        "lower_case_",
        "default_time_zone",
        "log_bin_trust_",
        "system_versioning_",
    )
    chosen = [f"--{name}={text}" for name, text in given.items() if name.startswith(meaning)]
    # Production's temporary folder is out of its reach.
    chosen += [each for each in copy_options(options) if each not in chosen and "tmpdir=" not in each]
    return render(__package__, "standalone.sh.j2", parameters=chosen, force_key=given["innodb_force_primary_key"])
