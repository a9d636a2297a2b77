"""The services that a database server offers to other components: SQL, WAL, metrics and early failover.

Each `Offer` has *terms*: the details that another component needs in order to use the service.
"""

from collections.abc import Mapping

from holdfast.core.contract.context import Offer
from holdfast.core.contract.hooks.alerts import Alert
from holdfast.core.contract.hooks.live_import import Following
from holdfast.core.contract.hooks.monitoring import MetricsTerms
from holdfast.core.contract.kinds import ClientProgram, Terms
from holdfast.core.contract.sql import FailoverTerms, HttpCheck, Migrations, SqlLogin, SqlTerms, WalTerms
from holdfast.core.contract.templates import render
from holdfast.engines.database.postgres.database_settings import CODE_POINT_ORDER
from holdfast.engines.database.postgres.defaults import INITDB_FORMAT, list_staging_settings, max_connections
from holdfast.engines.database.postgres.dialect import DIALECT
from holdfast.engines.database.postgres.dump_loading import CODE_POINT_DUMPS, DUMPS, dump_command
from holdfast.engines.database.postgres.names import ACCOUNT, COPY_LAUNCHER, NAMESPACE, PostgresNames, stand_in_role
from holdfast.engines.database.postgres.spec import PostgresOptions


def offers(
    names: PostgresNames, options: PostgresOptions, alerts: tuple[Alert, ...], *, has_several_databases: bool
) -> tuple[Offer[Terms], ...]:
    """Return the offers to applications, to backups, to the watcher that triggers failovers, and to monitoring."""
    all_terms = (
        _sql_terms(names, options),
        _wal_terms(names),
        _failover_terms(names, has_several_databases=has_several_databases),
    )
    metrics = MetricsTerms(alerts, no_client_certificate=True)
    return (*(Offer(terms, names.port) for terms in all_terms), Offer(metrics, names.api_port))


def _sql_terms(names: PostgresNames, options: PostgresOptions) -> SqlTerms:
    return SqlTerms(
        environment=database_environment,
        # Patroni still reports a dying leader as healthy for 0.5 s. The check therefore also requires a WAL position,
        # which Patroni's response contains only if the database itself has just answered.
        leader=HttpCheck(names.api_port, "/primary", expected_text='"xlog": {"location"'),
        # A replica serves no reads if it lags by more than 16 MB, which an import can write in a second. Patroni
        # measures the lag against the position that the leader reported within the last second.
        # `service/sitecustomize.py` sets the tag `readable` on a replica that has caught up and is not corrupt.
        replica=HttpCheck(names.api_port, "/replica?lag=16MB&tag_readable=true", method="OPTIONS"),
        account=ACCOUNT,
        secret_prefix=names.secret_prefix,
        dialect=DIALECT,
        client_program=f"{names.bin_dir}/psql",
        default_port=5432,
        client=ClientProgram(
            f"postgresql-client-{names.version}",
            "PGPASSWORD",
            (
                "psql",
                "--dbname=postgresql://{user}@127.0.0.1:{port}/{user}?sslmode=verify-full&sslrootcert={ca_file}",
                # Otherwise a piped script would go on after an error, and end with exit code 0.
                "--set=ON_ERROR_STOP=1",
            ),
        ),
        relay="postgres relay",
        dumps=CODE_POINT_DUMPS if options.collation == CODE_POINT_ORDER else DUMPS,
        dump_command=dump_command(names),
        import_account=names.program("import_account"),
        following=Following(
            f"{__package__}.service.following:PostgresFollower",
            (("bin_dir", names.bin_dir), ("port", str(names.port)), ("collation", options.collation or "")),
            follows_clusters=True,
            source_user="postgres",
        ),
        max_sessions=max_connections(options),
        rotation_user=stand_in_role,
        standalone_program=render(
            __package__,
            "standalone.sh.j2",
            programs=names.bin_dir,
            initdb=INITDB_FORMAT,
            settings=list_staging_settings(options),
        ),
        migrations=Migrations("postgres migrations", f"postgresql-client-{names.version}"),
    )


def database_environment(login: SqlLogin) -> Mapping[str, str]:
    """Return the environment variables by which an application finds its database: URLs and separate fields."""
    return {
        "DATABASE_URL": _database_url(login, login.leader_port),
        "DATABASE_REPLICA_URL": _database_url(login, login.replica_port),
        **login.connection_variables,
    }


def _database_url(login: SqlLogin, port: int) -> str:
    server = f"postgresql://{login.rotation_user or login.account}:{login.password}@{login.host}:{port}"
    ssl_mode = f"verify-full&sslrootcert={login.ca_file}" if login.ca_file else "disable"
    return f"{server}/{login.account}?sslmode={ssl_mode}"


def _wal_terms(names: PostgresNames) -> WalTerms:
    return WalTerms(
        data_folder=names.data,
        socket_folder=names.socket.rpartition("/")[0],
        system_user="postgres",
        copy_program=COPY_LAUNCHER,
    )


def _failover_terms(names: PostgresNames, *, has_several_databases: bool) -> FailoverTerms:
    # A process title has the form "postgres: CLUSTER: walreceiver". The cluster's name distinguishes the processes of
    # several databases on one host.
    title_prefix = f": {names.scope}" if has_several_databases else ""
    return FailoverTerms(
        prefix=f"{NAMESPACE}{names.scope}/",
        unit=names.unit,
        api_port=names.api_port,
        status_path="/patroni",
        # Any PATCH request for this path wakes Patroni's loop, even a request that changes nothing.
        wake_path="/config",
        pid_file=f"{names.data}/postmaster.pid",
        receiver_title=f"{title_prefix}: walreceiver",
        recovery_title=f"{title_prefix}: startup",
        login_program=names.script("login"),
        socket=names.socket,
        # An SSLRequest packet is a cheap ping: the server answers with one byte before it checks anything else, and
        # logs nothing if the client then disconnects.
        ping_hex="0000000804d2162f",
    )
