"""The operations on a database of 2 GB with 1,000 tables, times the scale."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from benchmarks.backup import took
from benchmarks.databases import CLIENT
from benchmarks.plan import CommandError
from benchmarks.sizes.cluster import IDLE_APP, STEADY_HOST, DataCluster, Operations, cluster_with
from benchmarks.sizes.dumps import Checksum, Orders
from benchmarks.sizes.results import Result
from holdfast.core.contract.programs import CURRENT_VERSION

AS_POSTGRES = "runuser -u postgres --"
MARIADB_BACKUP = "mariadb-backup --backup --user=root --socket=/run/mysqld/mysqld.sock"
PLAIN_COPY = "/var/tmp/plain-copy"
# No command takes one, and the timer only once a day.
INCREMENTAL_BACKUP = """from holdfast.engines.backup.pgbackrest.service import backups
for stanza, number in backups.backup_targets().values():
    backups.back_up(stanza, number, 'incr')"""


@dataclass(frozen=True, slots=True)
class Tool:
    """A plain tool, and the script that runs it on a server."""

    name: str
    script: str


@dataclass(frozen=True, slots=True)
class Engine:
    """How to work with a database engine on its servers.

    ``client`` runs SQL from its input. ``dump`` prints a compressed dump, which ``load`` reads into the database
    ``plain``. ``copy`` copies the data directory. ``incremental_backup``: a script for the host of the backups; empty
    if every backup is a full one that stores only what has changed.
    """

    name: str
    layer_options: str
    driver_package: str
    client: str
    size_query: str
    dump: Tool
    load: Tool
    copy: Tool
    incremental_backup: str = ""


POSTGRES = Engine(
    "postgres",
    "{}",
    "python3-psycopg",
    f"{AS_POSTGRES} psql -XqAt -v ON_ERROR_STOP=1 app",
    "SELECT pg_database_size('app');",
    Tool("pg_dump", f"{AS_POSTGRES} pg_dump --format=custom --compress=1 app"),
    Tool("pg_restore", f"{AS_POSTGRES} pg_restore --exit-on-error --no-owner --no-acl --dbname=plain"),
    Tool("pg_basebackup", f"{AS_POSTGRES} pg_basebackup -U replicator -X none -c fast -D {PLAIN_COPY}"),
    f'{AS_POSTGRES} env PYTHONPATH={CURRENT_VERSION} python3 -P -B -c "{INCREMENTAL_BACKUP}"',
)
MARIADB = Engine(
    "galera",
    "{engine: galera, mutual_trust: true}",
    "python3-pymysql",
    "mariadb --skip-column-names app",
    "SELECT sum(file_size) FROM information_schema.innodb_sys_tablespaces WHERE name LIKE 'app/%';",
    Tool("mariadb-dump", "mariadb-dump --single-transaction --skip-add-locks app | gzip --fast"),
    Tool("mariadb", "gunzip | mariadb plain"),
    Tool("mariadb-backup", f"{MARIADB_BACKUP} --target-dir={PLAIN_COPY}; sync -f {PLAIN_COPY}"),
)


class DatabaseCluster(DataCluster):
    """A cluster with one database layer. The plain tools use the leader's local socket."""

    def __init__(self, folder: Path, scale: float, engine: Engine) -> None:
        super().__init__(folder, scale)
        self.engine, self.orders = engine, Orders(scale)

    def customer(self) -> tuple[str, ...]:
        """Return a command that inserts rows through its host's router."""
        return ("sh", "-c", 'set -a; . /etc/holdfast/app-customer.env; exec python3 -c "$0" trickle', CLIENT)

    def sql(self, statements: str, host: str = "") -> str:
        """Run SQL in the application's database, by default on the leader, and return the rows."""
        (self.folder / "statements.sql").write_text(statements)
        return self.inside(host or self.leader(), self.engine.client, "< statements.sql")

    def verify(self, host: str) -> None:
        """Compare the rows on a host with the generated ones."""
        numbers = [int(number) for number in re.findall(r"\d+", self.sql(self.orders.checksum_query(), host))]
        found = Checksum(sum(numbers[0::3]), sum(numbers[1::3]), sum(numbers[2::3]))
        if found != self.orders.checksum:
            raise CommandError(f"{host} has {found}, not {self.orders.checksum}")

    @cached_property
    def plain_dump(self) -> tuple[str, float]:
        """The plain tool that dumps the database, and its seconds."""
        tool = self.engine.dump
        return tool.name, took(lambda: self.inside(self.leader(), tool.script, "> plain.dump"))

    @cached_property
    def plain_load(self) -> tuple[str, float]:
        """The plain tool that loads that dump into the same cluster, and its seconds."""
        tool, _ = self.engine.load, self.plain_dump
        self.sql("CREATE DATABASE plain;")
        try:
            return tool.name, took(lambda: self.inside(self.leader(), tool.script, "< plain.dump"))
        finally:
            self.refresh_status()
            self.sql("DROP DATABASE plain;")
            (self.folder / "plain.dump").unlink()
            self.wait_until_healthy()

    @cached_property
    def plain_copy(self) -> tuple[str, float]:
        """The plain tool that copies the data directory, and its seconds."""
        try:
            return self.engine.copy.name, took(lambda: self.inside(STEADY_HOST, self.engine.copy.script))
        finally:
            self.inside(STEADY_HOST, f"rm -rf {PLAIN_COPY}")

    def compare_with_copy(self, result: Result) -> None:
        """Add the time of a physical copy."""
        result.plain_tool, result.plain_s = self.plain_copy

    def time_import(self, result: Result) -> None:
        """Import the generated dump."""
        dump = self.folder / "old.sql"
        self.orders.write_dump(dump, self.engine.name)
        self.measure(result, "app", "import", dump.name, "--app", "app", "--yes")
        dump.unlink()
        self.verify(self.leader())
        result.data = f"{int(self.sql(self.engine.size_query)) / 1e6:,.0f} MB in {len(self.orders.tables):,} tables"
        result.plain_tool, result.plain_s = self.plain_load

    def time_export(self, result: Result) -> None:
        """Export the database."""
        super().time_export(result)
        result.plain_tool, result.plain_s = self.plain_dump

    def time_full_backup(self, result: Result) -> None:
        """Take the first backup that has the data."""
        self.measure(result, "backup", "run", "--yes")
        self.compare_with_copy(result)

    def time_incremental_backup(self, result: Result) -> None:
        """Change 1 % of the rows, and take the daily backup."""
        self.sql(self.orders.change_one_percent())
        if self.engine.incremental_backup:
            with self.observed(result):
                result.seconds = took(lambda: self.inside(STEADY_HOST, self.engine.incremental_backup))
        else:
            self.measure(result, "backup", "run", "--yes")
        self.compare_with_copy(result)

    def time_restore_test(self, result: Result) -> None:
        """Run the weekly restore test now."""
        self.measure(result, "backup", "prove", "--yes")
        self.compare_with_copy(result)

    def time_staging(self, result: Result) -> None:
        """Create a staging copy."""
        super().time_staging(result)
        result.plain_tool, result.plain_s = self.plain_load

    def time_restore(self, result: Result) -> None:
        """Drop all tables, so that no file can be reused, and go back to the time before."""
        target = self.recovery_target()
        self.sql("".join(f"DROP TABLE {table};\n" for table in self.orders.tables))
        self.measure(result, "restore", "--to", target, "--yes")
        self.verify(self.leader())
        result.plain_tool, result.plain_s = self.plain_load


@contextmanager
def operations(engine: Engine, scale: float) -> Iterator[Operations]:
    """Make the cluster, and yield its operations."""
    layers = f"""\
  app: {{domains: [app.example.org], {IDLE_APP}}}
  customer: {{kind: app, domains: [customer.example.org], {IDLE_APP}, packages: [{engine.driver_package}]}}
  database: {engine.layer_options}
"""
    with cluster_with(layers) as folder:
        cluster = DatabaseCluster(folder, scale, engine)
        yield {
            "import": cluster.time_import,
            "status": cluster.time_status,
            "full-backup": cluster.time_full_backup,
            "incremental-backup": cluster.time_incremental_backup,
            "rejoin": cluster.time_rejoin,
            "export": cluster.time_export,
            "restore-test": cluster.time_restore_test,
            "restore": cluster.time_restore,
            "replace": cluster.time_replace,
            "staging": cluster.time_staging,
            "second-site": cluster.time_second_site,
        }
