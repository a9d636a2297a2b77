"""The options of the database layer, and what is wrong or weak about them."""

import math
import re
from collections.abc import Iterator
from typing import Literal

from pydantic import Field

from holdfast.components.postgres.extensions import CRON, CRON_DATABASE, unknown
from holdfast.components.postgres.parameter_checks import amount, fault_of, text_of
from holdfast.components.postgres.parameter_risks import parameter_risks
from holdfast.model.component import Context
from holdfast.model.outage import LASTING, NONE, Impact, Loss, Outage
from holdfast.model.parameters import Scalar, Wrong
from holdfast.model.spec import Durability, Finding, Layer, Options, Problem, Spec

# Silence of the leader's host until the next leader commits: measured 22 to 26 s with the timings of defaults.py.
HOST_DEATH_S = 26.0
# The same with `early_failover`, measured 1.6 to 2.2 s. It takes so many hosts to outvote the leader's.
EARLY_FAILOVER_S, EARLY_HOSTS = 3.0, 3
SHARED_BUFFERS = "256MB"

# What this component or Patroni sets, by reason; and what rules it instead.
_ADDRESSES = ("members and routers find each other by it", "remove it")
_FILES = ("Patroni keeps this file itself", "remove it")
_CERTIFICATES = ("the cluster's own certificates are used", "remove it")
_DURABILITY = ("no commit may be lost in a failover", "durability stands under promises")
_CRASH = ("without it a power cut corrupts the database", "remove it")
_REPLICATION = ("Patroni decides who follows whom, and from where", "remove it")
_OWNED = {
    "cluster_name": _ADDRESSES,
    "config_file": _FILES,
    "data_directory": _FILES,
    "external_pid_file": _FILES,
    "fsync": _CRASH,
    "full_page_writes": _CRASH,
    "hba_file": _FILES,
    "hot_standby": ("replicas must answer queries", "remove it"),
    "ident_file": _FILES,
    "listen_addresses": _ADDRESSES,
    "password_encryption": ("applications log in with SCRAM only", "remove it"),
    "port": _ADDRESSES,
    "primary_conninfo": _REPLICATION,
    "primary_slot_name": _REPLICATION,
    "synchronous_commit": _DURABILITY,
    "synchronous_standby_names": (_REPLICATION[0], "the number of replicas to wait for is sync_replicas"),
    "unix_socket_directories": _ADDRESSES,
    "wal_level": ("replicas need replica, and logical replication is not supported", "remove it"),
    "wal_log_hints": ("a former leader needs it to follow the new one", "remove it"),
}
# Patroni takes these only for a server that is made from a backup.
_RECOVERY = re.compile("recovery_(end_command|min_apply_delay|target.*)|restore_command|archive_cleanup_command")
# Each lets PostgreSQL start, and then nobody can work with it.
_HARMFUL = {
    ("default_transaction_isolation", "serializable"): "replicas would refuse every question, Patroni's too",
    ("default_transaction_read_only", "on"): "nobody could write any more",
}


# Every replica needs one, and one that is being rebuilt needs two; by default there are as many again.
FOLLOWING_HOSTS = ("max_replication_slots", "max_wal_senders")

# Layers whose files would be those of the cluster that is called database.
RESERVED = ("config", "tls")


class PostgresOptions(Options):
    """Options of the layer: number of synchronous replicas, extensions, and any further PostgreSQL parameter."""

    version: Literal[17] = Field(default=17, description="Major version: the one of the Debian release.")
    sync_replicas: int = Field(default=1, ge=1, description="How many replicas a commit waits for.")
    early_failover: bool = Field(
        default=True,
        description="A dead leader's host is fenced and deposed within seconds. Off by itself with fewer than three "
        "hosts at a site, or with durability `performance`; an explicit `true` is refused if no site can have it.",
    )
    extensions: tuple[str, ...] = Field(
        default=(), description="Extensions that every database gets, named as in CREATE EXTENSION: vector, postgis."
    )
    parameters: dict[str, Scalar] = Field(
        default_factory=dict, description="Further PostgreSQL parameters, by name; they win over the defaults."
    )

    def memory_bytes(self, _host: str) -> int:
        """Return the size of the shared buffers, which PostgreSQL counts in pages."""
        given = {name.lower(): value for name, value in self.parameters.items()}
        return int(amount("shared_buffers", given.get("shared_buffers", SHARED_BUFFERS)) or 0) * 8192

    def memory_percent(self, _host: str) -> int:
        """Return a quarter, unless the file sets ``shared_buffers``."""
        return 0 if "shared_buffers" in map(str.lower, self.parameters) else 25

    def fails_over_early(self, spec: Spec, hosts: tuple[str, ...]) -> bool:
        """It does wherever it can, unless the file says no."""
        return self.early_failover and not early_failover_lacks(spec, hosts)

    @property
    def needs_dcs(self) -> bool:
        """It does: Patroni keeps there who leads."""
        return True

    @property
    def has_wal(self) -> bool:
        """It has one."""
        return True


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse a reserved name, too many synchronous replicas, wrong parameters, and a site that could never write."""
    if layer.name in RESERVED:
        message = f"a database cannot be called {layer.name}: /etc/patroni has that already"
        yield Problem(("layers", layer.name), message, "take another name", on_key=True)
    hosts, wanted = len(layer.hosts), PostgresOptions.of(layer).sync_replicas
    if wanted > (most := max(hosts - 1, 1)):
        message = f"sync_replicas is {wanted}, but {hosts} hosts have {most} replicas at most"
        yield Problem(("layers", layer.name, "sync_replicas"), message, f"write {most} or less, or add hosts")
    yield from _early_failover(spec, layer)
    yield from _parameters(layer)
    yield from _extensions(layer)
    yield from _archiving(spec, layer)
    if spec.site and hosts <= 1 and spec.promises.durability is Durability.PROTECTION:
        message = f"site {spec.site.name} could never write: commits wait for a replica there, and it has none"
        yield Problem(("promises", "durability"), message, "give it three hosts, or write availability")


def early_failover_lacks(spec: Spec, hosts: tuple[str, ...]) -> str:
    """Say what early failover lacks on these hosts of one site; "" if it can work."""
    if spec.promises.durability is Durability.PERFORMANCE:
        # Replicas cannot fence a leader that does not wait for them.
        return "durability availability or protection"
    return f"{EARLY_HOSTS} database hosts" if len(hosts) < EARLY_HOSTS else ""


def failover_s(spec: Spec, layer: Layer) -> float:
    """Return how long writes are away at most when the leader's host dies."""
    return EARLY_FAILOVER_S if PostgresOptions.of(layer).fails_over_early(spec, layer.hosts) else HOST_DEATH_S


def _early_failover(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse an explicit wish that no site can fulfil. A small standby site alone is no reason."""
    options, there = PostgresOptions.of(layer), spec.other.layers.get(layer.name, layer) if spec.other else layer
    lacks = early_failover_lacks(spec, max(layer.hosts, there.hosts, key=len))
    if lacks and options.early_failover and "early_failover" in options.model_fields_set:
        hint = "remove it: it is on by default wherever it can work"
        yield Problem(("layers", layer.name, "early_failover"), f"early_failover needs {lacks}", hint)


def _parameters(layer: Layer) -> Iterator[Problem]:
    earlier: set[str] = set()
    for name, value in PostgresOptions.of(layer).parameters.items():
        wrong = fault_of(name, value) or _owned(name) or _harmful(name, value) or _too_few(layer.hosts, name, value)
        if name.lower() in earlier:
            wrong = Wrong(f"{name} is given twice: PostgreSQL minds no capitals", "remove one", on_key=True)
        earlier.add(name.lower())
        if wrong:
            path = ("layers", layer.name, "parameters", name)
            yield Problem(path, wrong.message, wrong.hint, wrong.on_key)


def _extensions(layer: Layer) -> Iterator[Problem]:
    options = PostgresOptions.of(layer)
    for number, name in enumerate(options.extensions):
        path = ("layers", layer.name, "extensions", number)
        if wrong := unknown(name):
            yield Problem(path, wrong.message, wrong.hint)
        elif name == CRON and CRON_DATABASE not in options.parameters:
            hint = f"name it: parameters: {{{CRON_DATABASE}: app}}"
            yield Problem(path, f"{CRON} can exist in one database only", hint)


def _archiving(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Yield parameters by which WAL would not reach the backups."""
    for name in PostgresOptions.of(layer).parameters if spec.of_kind("backup") else ():
        if name.lower() in ("archive_mode", "archive_command", "archive_library"):
            path = ("layers", layer.name, "parameters", name)
            yield Problem(path, f"{name} is set by Holdfast: the backups need WAL", "remove it, or the layer backup")


def _owned(name: str) -> Wrong | None:
    known = name.lower()
    if _RECOVERY.fullmatch(known):
        return Wrong(f"{name} is for a server that is made from a backup", "remove it")
    reason, hint = _CERTIFICATES if known.startswith("ssl") else _OWNED.get(known, ("", ""))
    return Wrong(f"{name} is set by Holdfast: {reason}", hint) if reason else None


def _harmful(name: str, value: Scalar) -> Wrong | None:
    text = text_of(name, value).lower()
    reason = _HARMFUL.get((name.lower(), text))
    return Wrong(f"{name} cannot be {text} for everybody: {reason}", "let the sessions set it") if reason else None


def _too_few(hosts: tuple[str, ...], name: str, value: Scalar) -> Wrong | None:
    if name.lower() not in FOLLOWING_HOSTS or (amount(name, value) or 0) >= len(hosts):
        return None
    return Wrong(f"{name} must be {len(hosts)} or more for {len(hosts)} hosts, not {value}", "remove it")


def _outage(seconds: float, what: str, lost: str = "") -> Outage:
    return Outage(seconds, what, lost, Impact.DATABASE)


def outage(context: Context, loss: Loss) -> Outage:
    """Return what the death of members costs: Patroni's rules for who may lead, and what a commit waits for."""
    spec, options, dead = context.spec, PostgresOptions.of(context.layer), len(context.peers) - len(loss.left)
    if not loss.left:
        return _outage(LASTING, "the database is down")
    if "dcs" in loss.missing:
        # While every other member confirms it, the leader goes on without the dcs.
        return _outage(LASTING, "the database has no quorum") if dead else NONE
    if spec.promises.durability is not Durability.PERFORMANCE and dead > options.sync_replicas:
        return _outage(LASTING, "no replica is promoted, because it may lack the latest commits")
    if spec.promises.durability is Durability.PROTECTION and len(loss.left) <= options.sync_replicas:
        return _outage(LASTING, "commits wait for a replica")
    lost = "the last commits" if spec.promises.durability is Durability.PERFORMANCE else ""
    return _outage(failover_s(spec, context.layer), "the database fails over", lost)


def weaknesses(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    """Name a risky durability, and harmful parameters."""
    options = PostgresOptions.of(layer)
    return (*_durability(spec, layer), *parameter_risks(layer, options.parameters, options.extensions))


def _durability(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    """Name a durability that loses commits, or stops writes when one host dies."""
    promised = spec.promises
    if promised.durability is Durability.PERFORMANCE and len(layer.hosts) > 1:
        what = "durability performance acknowledges a commit before a replica has it: a failover may lose some"
        beyond = f", and nothing keeps that within the rpo of {promised.rpo_s:g} s" * math.isfinite(promised.rpo_s)
        return (Finding(what + beyond, "promises", "choose durability availability"),)
    spare = len(layer.hosts) - 1 - PostgresOptions.of(layer).sync_replicas
    if promised.durability is Durability.PROTECTION and spare < 1:
        what = "durability protection without a spare replica: losing any one database host stops all writes"
        return (Finding(what, ", ".join(layer.hosts), "add a database host, or choose durability availability"),)
    return ()
