"""The options of the database layer, their validation, and the risks and outages that follow from them."""

import math
import re
from collections.abc import Iterator
from typing import Literal, Self

from pydantic import Field

from holdfast.common.debian import Debian
from holdfast.common.finding import Finding
from holdfast.config.new_defaults import NewDefault
from holdfast.config.options.parameters import ParameterProblem, Scalar
from holdfast.config.options.promises import Durability
from holdfast.config.spec import Layer, Options, Problem, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.outage import NO_OUTAGE, UNTIL_REPAIRED, Impact, Loss, Outage
from holdfast.engines.database.postgres.extensions import (
    CRON,
    CRON_DATABASE,
    PRELOAD,
    STATEMENTS,
    check_extension_name,
)
from holdfast.engines.database.postgres.parameters import (
    check_parameter,
    format_value,
    numeric_value,
    parameter_risks,
)
from holdfast.engines.database.postgres.versions import VERSIONS
from holdfast.engines.database.rules import ask_for_durability, find_lone_commit_weaknesses

# The time from the death of the leader's host to the next leader's first commit, when the failover waits for the
# lease to expire. It is 22 to 26 s with the timings of defaults.py.
LEASE_FAILOVER_S = 26.0
# The corresponding time with `early_failover`. It was measured at about 2 s. It can be exceeded
# during the few seconds in which the leader's host also leads etcd (docs/measured.md).
EARLY_FAILOVER_S = 3.0
# Early failover needs this many hosts, so that a majority remains without the leader.
EARLY_FAILOVER_MIN_HOSTS = 3
SHARED_BUFFERS = "256MB"

# The parameters that this component or Patroni sets, as patterns, each with the reason.
_MANAGED_PARAMETERS = {
    "cluster_name|listen_addresses|port|unix_socket_directories": "members and routers use it to connect",
    "(config|external_pid|hba|ident)_file|data_directory": "Patroni manages this file",
    "fsync|full_page_writes": "without it a power cut corrupts the database",
    "hot_standby": "replicas must answer queries",
    "password_encryption": "applications log in with SCRAM only",
    "primary_conninfo|primary_slot_name|synchronous_standby_names": "Patroni manages replication",
    "ssl.*": "the cluster's own certificates are used",
    "synchronous_commit": "no commit may be lost in a failover",
    "wal_log_hints": "without it a former leader cannot follow the new leader",
}
# What the user can set instead of a managed parameter.
_ALTERNATIVES = {
    "synchronous_commit": "set `durability` under `promises` instead",
    "synchronous_standby_names": "set the number of replicas to wait for with `sync_replicas`",
}
# Patroni accepts these parameters only for a server that is created from a backup.
_RECOVERY = re.compile("recovery_(end_command|min_apply_delay|target.*)|restore_command|archive_cleanup_command")
# PostgreSQL starts with each of these values, but is then unusable.
_HARMFUL_VALUES = {
    ("default_transaction_isolation", "serializable"): "replicas would reject every query, including Patroni's",
    ("default_transaction_read_only", "on"): "all writes would fail",
    ("wal_level", "minimal"): "replicas and backups need the WAL",
}


# Every replica needs one replication slot and one WAL sender, and two of each while it is being rebuilt. So the
# defaults of these parameters grow with the number of hosts.
PER_HOST_PARAMETERS = ("max_replication_slots", "max_wal_senders")

# Layer names whose files would collide with those of the layer named "database".
RESERVED_NAMES = ("config", "tls")


class PostgresOptions(Options):
    """Options of the layer: number of synchronous replicas, extensions, and any further PostgreSQL parameter."""

    version: Literal[17, 18] = Field(
        default=17, description="Major version; only the one that Debian ships is supported: 18 with `debian: 14`."
    )
    sync_replicas: int = Field(default=1, ge=1, description="How many replicas a commit waits for.")
    early_failover: bool = Field(
        default=True,
        description="Fence and replace a dead leader within seconds. It is off at a site with fewer than three "
        "hosts, and with `durability: performance`. An explicit `true` is refused if no site supports it. With "
        "`false`, a leader that is cut off also goes on serving rows that may vanish, even with two hosts.",
    )
    extensions: tuple[str, ...] = Field(
        default=(), description="Extensions that every database gets, named as in CREATE EXTENSION: vector, postgis."
    )
    collation: str | None = Field(
        default=None,
        pattern=r"^(C\.UTF-8|[a-z]{2,3}(-[A-Za-z0-9]{2,8})*(-u(-[a-z0-9]{2,8})+)?)$",
        description="The sort order of new databases, as a locale of ICU such as `en-US`. By default text is sorted "
        "by code point, and data that was sorted by language is imported only if you write `C.UTF-8`.",
    )
    parameters: dict[str, Scalar] = Field(
        default_factory=dict, description="Further PostgreSQL parameters, by name; they override the defaults."
    )

    def for_debian(self, debian: Debian) -> Self:
        """Return the options with the release's version of PostgreSQL, unless the cluster file names one."""
        return self if "version" in self.model_fields_set else self.model_copy(update={"version": VERSIONS[debian]})

    def memory_bytes(self, _host: str) -> int:
        """Return the size of the shared buffers in bytes. PostgreSQL counts them in pages of 8 kB."""
        parameters = {name.lower(): value for name, value in self.parameters.items()}
        pages = numeric_value("shared_buffers", parameters.get("shared_buffers", SHARED_BUFFERS), self.version)
        return int(pages or 0) * 8192

    def memory_percent(self, _host: str) -> int:
        """Return the share of a host's memory for the shared buffers; 0 if the cluster file sets their size."""
        return 0 if "shared_buffers" in map(str.lower, self.parameters) else 25

    def fails_over_early(self, spec: Spec, hosts: tuple[str, ...]) -> bool:
        """Return whether early failover is enabled and can work on these hosts."""
        return self.early_failover and not early_failover_requirement(spec, hosts)

    def fences_leader(self, spec: Spec, hosts: tuple[str, ...]) -> bool:
        """Return whether a cut-off leader blocks its clients. Unlike early failover, that works with two hosts."""
        return self.early_failover and len(hosts) > 1 and spec.promises.durability is not Durability.PERFORMANCE

    @property
    def needs_dcs(self) -> bool:
        """True: Patroni keeps the leader key in the dcs."""
        return True

    @property
    def can_be_pooled(self) -> bool:
        """See `Options.can_be_pooled`."""
        return True

    @property
    def has_wal(self) -> bool:
        """True: PostgreSQL has a write-ahead log."""
        return True


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse a reserved name, too many synchronous replicas, wrong parameters, and an unworkable durability."""
    if layer.name in RESERVED_NAMES:
        message = f"a database cannot be called {layer.name}: the name is reserved in /etc/patroni"
        yield Problem(("layers", layer.name), message, "choose another name", on_key=True)
    if (version := PostgresOptions.of(layer).version) != VERSIONS[spec.debian]:
        message = f"Debian {spec.debian} has PostgreSQL {VERSIONS[spec.debian]}, not {version}"
        yield Problem(("layers", layer.name, "version"), message, "remove it; see docs/how-to/major-upgrades.md")
    host_count, sync_replicas = len(layer.hosts), PostgresOptions.of(layer).sync_replicas
    if sync_replicas > (max_replicas := max(host_count - 1, 1)):
        message = f"`sync_replicas` is {sync_replicas}, but {host_count} hosts have {max_replicas} replicas at most"
        yield Problem(("layers", layer.name, "sync_replicas"), message, f"write {max_replicas} or less, or add hosts")
    yield from _check_early_failover(spec, layer)
    yield from _check_parameters(layer)
    yield from _check_extensions(layer)
    yield from _check_archiving(spec, layer)
    yield from _check_durability(spec, layer)


def durability_of(spec: Spec, layer: Layer) -> Durability:
    """Return what the layer's commits wait for. By default that is a replica, unless the layer has only one host."""
    if "promises.durability" in spec.implied and len(layer.hosts) == 1:
        return Durability.AVAILABILITY
    return spec.promises.durability


def _has_spare_replica(layer: Layer) -> bool:
    return len(layer.hosts) - 1 > PostgresOptions.of(layer).sync_replicas


def _check_durability(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse a site that could never write, and a default that would either stop writes or risk them."""
    if durability_of(spec, layer) is not Durability.PROTECTION or _has_spare_replica(layer):
        return
    if "promises.durability" in spec.implied:
        yield ask_for_durability(layer, layer.hosts)
    elif spec.site and len(layer.hosts) <= 1:
        message = f"site {spec.site.name} could never write: its commits would wait for a replica, but it has none"
        yield Problem(("promises", "durability"), message, "give it three hosts, or remove `durability`")


def new_defaults(spec: Spec, layer: Layer) -> Iterator[NewDefault]:
    """Name the durability, the libraries and the fencing of a leader, if the file leaves them to the defaults."""
    if "promises.durability" in spec.implied and durability_of(spec, layer) is Durability.PROTECTION:
        effect = "while no replica of the database runs, writes wait instead of going on with one copy"
        yield NewDefault("a commit is always on two servers", effect, "promises.durability: availability")
    options = PostgresOptions.of(layer)
    if PRELOAD not in map(str.lower, options.parameters) and STATEMENTS not in options.extensions:
        old_line = f'layers.{layer.name}.parameters.{PRELOAD}: ""'
        yield NewDefault(f"{layer.name} loads {STATEMENTS}", "its members restart once, the leader last", old_line)
    if options.fences_leader(spec, layer.hosts) and not options.fails_over_early(spec, layer.hosts):
        change = f"a cut-off leader of {layer.name} blocks its clients"
        effect = "queries wait while it reaches no other host, instead of showing rows that may vanish"
        yield NewDefault(change, effect, f"layers.{layer.name}.early_failover: false")


def early_failover_requirement(spec: Spec, hosts: tuple[str, ...]) -> str:
    """Return what a site with these hosts lacks for early failover; "" if it lacks nothing."""
    if spec.promises.durability is Durability.PERFORMANCE:
        # Replicas fence the leader by no longer confirming its commits. That works only if commits wait for them.
        return "`durability: availability` or `durability: protection`"
    return f"{EARLY_FAILOVER_MIN_HOSTS} database hosts" if len(hosts) < EARLY_FAILOVER_MIN_HOSTS else ""


def failover_s(spec: Spec, layer: Layer) -> float:
    """Return the longest write outage, in seconds, when the leader's host dies."""
    return EARLY_FAILOVER_S if PostgresOptions.of(layer).fails_over_early(spec, layer.hosts) else LEASE_FAILOVER_S


def _check_early_failover(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse an explicit ``early_failover`` if no site can support it.

    With two sites, it is enough that the larger site has the required number of hosts.
    """
    options = PostgresOptions.of(layer)
    other_layer = spec.other_site.layers.get(layer.name, layer) if spec.other_site else layer
    unmet_requirement = early_failover_requirement(spec, max(layer.hosts, other_layer.hosts, key=len))
    if unmet_requirement and options.early_failover and "early_failover" in options.model_fields_set:
        hint = "remove it: it is on by default wherever it can work"
        yield Problem(("layers", layer.name, "early_failover"), f"`early_failover` needs {unmet_requirement}", hint)


def _check_parameters(layer: Layer) -> Iterator[Problem]:
    seen_names: set[str] = set()
    options = PostgresOptions.of(layer)
    for name, value in options.parameters.items():
        error = (
            check_parameter(name, value, options.version)
            or _check_managed(name)
            or _check_harmful(name, value, options.version)
            or _check_per_host_limit(layer.hosts, name, value, options.version)
        )
        if name.lower() in seen_names:
            error = ParameterProblem(
                f"{name} is given twice: parameter names are case-insensitive", "remove one", on_key=True
            )
        seen_names.add(name.lower())
        if error:
            path = ("layers", layer.name, "parameters", name)
            yield Problem(path, error.message, error.hint, error.on_key)


def _check_extensions(layer: Layer) -> Iterator[Problem]:
    options = PostgresOptions.of(layer)
    for index, name in enumerate(options.extensions):
        path = ("layers", layer.name, "extensions", index)
        if error := check_extension_name(name, options.version):
            yield Problem(path, error.message, error.hint)
        elif name == CRON and CRON_DATABASE not in options.parameters:
            hint = f"choose the database, as in `parameters: {{{CRON_DATABASE}: app}}`"
            yield Problem(path, f"{CRON} can exist in one database only", hint)


def _check_archiving(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse parameters that would keep WAL from reaching the backups."""
    if not spec.of_kind("backup"):
        return
    for name in PostgresOptions.of(layer).parameters:
        if name.lower() in ("archive_mode", "archive_command", "archive_library"):
            path = ("layers", layer.name, "parameters", name)
            message = f"{name} is set by Holdfast: the backups need WAL"
            yield Problem(path, message, "remove it, or write `backup: false` under `layers`")


def _check_managed(name: str) -> ParameterProblem | None:
    lower_name = name.lower()
    if _RECOVERY.fullmatch(lower_name):
        return ParameterProblem(f"{name} applies only to a server that is restored from a backup", "remove it")
    for pattern, reason in _MANAGED_PARAMETERS.items():
        if re.fullmatch(pattern, lower_name):
            return ParameterProblem(
                f"{name} is set by Holdfast: {reason}", _ALTERNATIVES.get(lower_name, "remove it")
            )
    return None


def _check_harmful(name: str, value: Scalar, version: int) -> ParameterProblem | None:
    text = format_value(name, value, version).lower()
    reason = _HARMFUL_VALUES.get((name.lower(), text))
    if not reason:
        return None
    hint = "remove it" if name.lower() == "wal_level" else "set it per session"
    return ParameterProblem(f"{name} cannot be {text} server-wide: {reason}", hint)


def _check_per_host_limit(hosts: tuple[str, ...], name: str, value: Scalar, version: int) -> ParameterProblem | None:
    if name.lower() not in PER_HOST_PARAMETERS or (numeric_value(name, value, version) or 0) >= len(hosts):
        return None
    return ParameterProblem(f"{name} must be {len(hosts)} or more for {len(hosts)} hosts, not {value}", "remove it")


def _outage(seconds: float, description: str, lost_data: str = "") -> Outage:
    return Outage(seconds, description, lost_data, Impact.DATABASE)


def outage(context: Context, loss: Loss) -> Outage:
    """Return the outage caused by lost members, given Patroni's election rules and the synchronous replicas."""
    spec = context.spec
    options = PostgresOptions.of(context.layer)
    dead_count = len(context.peers) - len(loss.surviving_hosts)
    if not loss.surviving_hosts:
        return _outage(UNTIL_REPAIRED, "the database is down")
    if "dcs" in loss.missing_kinds:
        # In Patroni's failsafe mode, the leader continues without the dcs as long as it reaches all other members.
        return _outage(UNTIL_REPAIRED, "the database has no quorum") if dead_count else NO_OUTAGE
    if spec.promises.durability is not Durability.PERFORMANCE and dead_count > options.sync_replicas:
        return _outage(UNTIL_REPAIRED, "no replica is promoted, because it may lack the latest commits")
    is_strict = durability_of(spec, context.layer) is Durability.PROTECTION
    if is_strict and len(loss.surviving_hosts) <= options.sync_replicas:
        return _outage(UNTIL_REPAIRED, "commits wait for a replica")
    lost_data = "the last commits" if spec.promises.durability is Durability.PERFORMANCE else ""
    return _outage(failover_s(spec, context.layer), "the database fails over", lost_data)


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Report risky parameters, and a ``durability`` that can lose commits or block writes if one host dies."""
    options = PostgresOptions.of(layer)
    promises = spec.promises
    if promises.durability is Durability.PERFORMANCE and len(layer.hosts) > 1:
        message = "`durability: performance` acknowledges commits before a replica has them: a failover may lose some"
        if math.isfinite(promises.rpo_s):
            message += f", and nothing keeps that loss within the `rpo` of {promises.rpo_s:g} s"
        yield Finding(message, "promises", "remove `durability`")
    durability = durability_of(spec, layer)
    yield from find_lone_commit_weaknesses(durability, layer.hosts, has_spare_replica=_has_spare_replica(layer))
    yield from parameter_risks(layer, options.parameters, options.extensions, options.version)
