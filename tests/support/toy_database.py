"""Quill: a toy engine of the kind ``database``, written as a new one would be. Nothing outside this file knows it.

It is no relative of the default one: it speaks another dialect, agrees on its leader without a dcs, has no
write-ahead log for backups, and writes a dump each hour instead.
"""

from collections.abc import Mapping

from holdfast.config.spec import Host, Layer, Options, Spec
from holdfast.core.contract.component import Component, Drills, Leading
from holdfast.core.contract.context import Context, Declaration, Offer, Peer
from holdfast.core.contract.hooks.faults import Evidence, Fault, Injection
from holdfast.core.contract.kinds import KeptFilesTerms
from holdfast.core.contract.parts import Directory, Effect, File, Package, Part, Secret, Unit, User, value_mark
from holdfast.core.contract.probes import Output, Probe, Reading, State, command
from holdfast.core.contract.sql import HttpCheck, SqlDialect, SqlLogin, SqlTerms
from holdfast.engines.fault_injections import expect_output

UNIT, PORT, STATUS_PORT = "quill.service", 3306, 3307
DUMPS = "/var/lib/quill/dumps"


class QuillOptions(Options):
    """Options of a database layer served by Quill."""

    def hosts_with_files(self, _spec: Spec, hosts: tuple[str, ...]) -> tuple[str, ...]:
        """Every host has dumps."""
        return hosts


def environment(login: SqlLogin) -> Mapping[str, str]:
    """Applications of this engine want its address in one word, or in several."""
    url = f"quill://{login.account}:{login.password}@{login.host}:{login.leader_port}/{login.account}"
    return {
        "DATABASE_URL": f"{url}?ssl_ca={login.ca_file}",
        "DB_HOST": login.host,
        "DB_PORT": str(login.leader_port),
        "DB_PASSWORD": login.password,
    }


DIALECT = SqlDialect(
    driver="psycopg",
    settings=(),
    create=(),
    drop=tuple(f"DROP TABLE IF EXISTS {table}" for table in ("ledger", "register", "account")),
    position="SELECT count(*) FROM ledger",
    has_replayed="SELECT count(*) >= CAST(%s AS INTEGER) FROM ledger",
    insert="INSERT INTO ledger VALUES (%s, %s, %s) RETURNING NULL, '10.5.0.1'",
    keys="SELECT coalesce(group_concat(run || '/' || session || '/' || seq, ' '), ''), '10.5.0.1' FROM ledger",
    compare_and_set="UPDATE register SET v = %s, ver = ver + 1 WHERE k = %s AND v = %s RETURNING ver",
    begin_read="BEGIN DEFERRED",
    balances="SELECT balance, '10.5.0.1' FROM account ORDER BY id",
)
SQL = SqlTerms(
    environment=environment,
    leader=HttpCheck(STATUS_PORT, "/role", expected_text="primary"),
    replica=HttpCheck(STATUS_PORT, "/role", expected_text="secondary"),
    account="drill",
    secret_prefix="quill",
    dialect=DIALECT,
    relay="",
)


def declare(_spec: Spec, layer: Layer, _host: Host) -> Declaration:
    """It offers SQL, and its dumps to the backups."""
    dumps = KeptFilesTerms(layer.name, folders=(DUMPS,), user="quill")
    return Declaration((Offer(SQL, PORT), Offer(dumps, PORT)), peers=(Peer(PORT, "replication"),))


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one member."""
    users = ("drill", *context.accounts)
    text = "".join(f"user {name} {value_mark(SQL.secret(name))}\n" for name in users)
    return (
        Package("quill"),
        User("quill"),
        Directory(DUMPS, "quill", "quill", 0o700),
        *(Secret(SQL.secret(name)) for name in users),
        File("/etc/quill.conf", text, mode=0o600, unit=UNIT, effect=Effect.RESTART, sensitive=True),
        Unit(UNIT),
    )


def read_role(output: Output) -> Reading:
    """Read the role that a member says it has."""
    if output.exit_code or output.stdout not in ("primary", "secondary"):
        return Reading(State.DOWN, reason="it does not answer")
    return Reading(State.OK, role=output.stdout)


def faults(_contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return what only this engine can suffer."""
    smeared = Evidence(("quill", "status"), expect_output("smeared", "its page is smeared"))
    return (
        Fault(
            "quill-smear",
            "smear the ink on {hosts}",
            "leader",
            "another one writes on",
            "the ink on {hosts} was smeared",
            lambda targets, _: tuple(
                Injection(host, (("quill", "smear"),), (("quill", "dry"),), (smeared,)) for host in targets.hosts
            ),
            ("A1",),
        ),
    )


component = Component(
    name="quill",
    purpose="the database, in ink",
    kind="database",
    options=QuillOptions,
    declare=declare,
    build=build,
    probes=lambda _context: (Probe("role", command("quill", "role"), read_role, units=(UNIT,)),),
    leading=Leading(roles=("primary",), standby_roles=("secondary",)),
    drills=Drills(faults=faults),
)
