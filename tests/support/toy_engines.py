"""Two toy engines and a spec that uses them: enough to try the core without any real component."""

from collections.abc import Mapping
from ipaddress import IPv4Network

from holdfast.config.options.promises import Durability, Promises
from holdfast.config.options.ssh import Ssh
from holdfast.config.spec import Host, Layer, Options, Spec
from holdfast.core.contract.component import Component, Leading
from holdfast.core.contract.context import Context, Declaration, Drain, Need, Offer, Peer
from holdfast.core.contract.kinds import EdgeTerms
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate, Effect, File, Package, Part, Secret, Step, Unit, value_mark
from holdfast.core.contract.probes import Output, Probe, Reading, State, command
from holdfast.core.contract.sql import HttpCheck, SqlDialect, SqlTerms
from holdfast.core.contract.task import Task, until_role_left


class StoreOptions(Options):
    """Options of the toy store."""

    size: int = 10


def _store_parts(context: Context) -> tuple[Part, ...]:
    options = context.options
    assert isinstance(options, StoreOptions)
    text = f"# the store\nsize = {options.size}\npassword = {value_mark('store/admin')}\n"
    return (
        Package("store"),
        Secret("store/admin"),
        Certificate(f"pki/{context.host.name}", context.host.name, (context.host.name,), (context.host.address,)),
        File("/etc/store.conf", text, unit="store.service", effect=Effect.RESTART),
        File("/etc/store.key", value_mark(f"pki/{context.host.name}.key"), mode=0o600, sensitive=True),
        Unit("store.service"),
        Step("seed", ("seed",), ("seeded",)),
    )


def read_store(output: Output) -> Reading:
    """The toy's reader: the output is the role, and what it is busy with for how long; a failure is down."""
    if output.exit_code:
        return Reading(State.DOWN, reason=output.stderr)
    role, _, busy = output.stdout.partition(" busy ")
    return Reading(State.OK, role=role, restart_waits_s={"job bill": float(busy)} if busy else {})


def _two_leaders(readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    leaders = [reading for reading in readings.values() if reading.role == "leader"]
    return ("two leaders",) if len(leaders) > 1 else ()


DIALECT = SqlDialect(
    driver="psycopg",
    settings=(),
    create=("CREATE TOY",),
    drop=("DROP TOY",),
    position="SELECT toy_position()",
    has_replayed="SELECT toy_position() >= %s",
    insert="INSERT INTO ledger VALUES (%s, %s, %s) RETURNING NULL, toy_address()",
    keys="SELECT toy_join(run, session, seq), toy_address() FROM ledger",
    compare_and_set="SELECT toy_set(%s, %s, %s)",
    begin_read="BEGIN SNAPSHOT",
    balances="SELECT balance, toy_address() FROM account ORDER BY id",
)
SQL = SqlTerms(
    environment=lambda login: {"DATABASE_URL": f"toy://127.0.0.1:{login.leader_port}"},
    leader=HttpCheck(8008, "/leader"),
    replica=HttpCheck(8008, "/replica"),
    account="app",
    secret_prefix="store",
    dialect=DIALECT,
    relay="",
)
STORE = Component(
    name="store",
    kind="database",
    options=StoreOptions,
    declare=lambda _spec, _layer, _host: Declaration(offers=(Offer(SQL, 5432),), peers=(Peer(5432, "replication"),)),
    build=_store_parts,
    probes=lambda _context: (Probe("role", command("role"), read_store, units=("store.service",)),),
    leading=Leading(
        roles=("leader",),
        standby_roles=("standby",),
        switchover=lambda context, to_host: Task(
            context.member,
            ("switch", to_host),
            "the lead moves",
            "it is a toy",
            "",
            until_role_left(context.member, "leader"),
        ),
        violations=_two_leaders,
    ),
)
WEB = Component(
    name="web",
    kind="edge",
    declare=lambda _spec, _layer, _host: Declaration(
        offers=(Offer(EdgeTerms("toy", "/live", 80, "web.service", "", ""), 443, public=True),), needs=(Need("sql"),)
    ),
    build=lambda context: (
        File(
            "/etc/web.conf",
            "".join(f"server {binding.host.address}\n" for binding in context.bindings_of(SqlTerms)),
            unit="web.service",
            effect=Effect.RELOAD,
        ),
        Unit("web.service"),
    ),
    drain=lambda _context, server: Drain(("drain", server.host), ("undrain", server.host), settle_s=0.0),
)
TOYS = {"store": STORE, "web": WEB}


def spec(size: int = 10, hosts: tuple[str, ...] = ("a", "b", "c"), edge: tuple[str, ...] = ("a",)) -> Spec:
    """A cluster of the toys."""
    return Spec(
        name="toy",
        network=IPv4Network("10.9.0.0/24"),
        hosts=tuple(Host(name, f"10.9.0.{number}", f"rack{number}") for number, name in enumerate(hosts, 1)),
        layers={
            "database": Layer("database", "database", "store", hosts, StoreOptions(size=size)),
            "edge": Layer("edge", "edge", "web", edge, Options()),
        },
        promises=Promises(30, 0, Durability.AVAILABILITY),
        ssh=Ssh("root", 22, ""),
    )
