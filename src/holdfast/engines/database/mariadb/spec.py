"""The options of a Galera database layer, their validation, and warnings about risky choices."""

from collections.abc import Iterator
from typing import Annotated, Literal

from pydantic import Field, PlainValidator

from holdfast.common.finding import Finding
from holdfast.config.fields import size_schema, size_validator
from holdfast.config.first_layers import FirstLayerOptions, distinguishing_name
from holdfast.config.new_defaults import NewDefault
from holdfast.config.options.parameters import ParameterProblem, Scalar
from holdfast.config.options.promises import Durability
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.outage import NO_OUTAGE, UNTIL_REPAIRED, Impact, Loss, Outage
from holdfast.engines.database.mariadb.parameter_risks import parameter_risks
from holdfast.engines.database.mariadb.parameters import normalize_name, validate_parameter
from holdfast.engines.database.rules import ask_for_durability, find_lone_commit_weaknesses

# Time from the loss of the writer's host until the next writer accepts writes.
FAILOVER_S = 8.0
_UNITS = {"mb": "M", "gb": "G"}

Memory = Annotated[str, PlainValidator(size_validator("256mb", tuple(_UNITS))), size_schema(*_UNITS)]


class GaleraOptions(FirstLayerOptions):
    """Options of the database layer served by MariaDB with Galera."""

    buffer_pool: Memory = Field(
        default="256mb",
        description="Memory for tables and indexes on each server (256mb, 2gb). If this is not set, the size "
        "grows with the server's memory.",
    )
    writers: Literal["one", "all"] = Field(
        default="one",
        description="With `one`, all applications write to the same server. With `all`, every application writes to "
        "the nearest server. If two transactions then change the same row at once, one of them gets an error at "
        "COMMIT, and has to be retried.",
    )
    arbitrator: str = Field(
        default="",
        description="The host of this layer that only votes for the quorum. It keeps no data, so it can be small.",
    )
    mutual_trust: bool = Field(
        default=False,
        description="Lets several applications use this layer. An attacker who takes over one of them can then read "
        "and change the databases of all the other applications.",
    )
    parameters: dict[str, Scalar] = Field(
        default_factory=dict, description="Additional MariaDB variables, by name; they override the defaults."
    )

    def hosts_with_own_backups(self, hosts: tuple[str, ...]) -> tuple[str, ...]:
        """Return the hosts that Galera's own programs back up: all except the arbitrator.

        The general backup cannot be used, because the binlogs of these hosts must be joined into one sequence.
        """
        return tuple(host for host in hosts if host != self.arbitrator)

    def memory_bytes(self, host: str) -> int:
        """Return the size of the buffer pool."""
        megabytes = int(self.buffer_pool[:-2]) * (1024 if self.buffer_pool.endswith("gb") else 1)
        return 0 if host == self.arbitrator else megabytes * 2**20

    def memory_percent(self, host: str) -> int:
        """Return the buffer pool's share of the memory; 0 on the arbitrator, or if the cluster file sets a size."""
        return 0 if host == self.arbitrator or self.sets_buffer_pool else 40

    @property
    def has_standard_tls_url(self) -> bool:
        """False: each client has its own name for the CA, and several refuse a name that they do not know."""
        return False

    @property
    def sets_buffer_pool(self) -> bool:
        """Whether the cluster file sets the size of the buffer pool."""
        return "buffer_pool" in self.model_fields_set

    @property
    def buffer_pool_size(self) -> str:
        """The size of the buffer pool in MariaDB's notation."""
        return self.buffer_pool[:-2] + _UNITS[self.buffer_pool[-2:]]


def is_arbitrator(context: Context) -> bool:
    """Return whether this member is the arbitrator, which votes but keeps no data."""
    return context.host.name == GaleraOptions.of(context.layer).arbitrator


def data_hosts(layer: Layer) -> tuple[str, ...]:
    """Return the hosts that keep the data: all except the arbitrator."""
    return tuple(host for host in layer.hosts if host != GaleraOptions.of(layer).arbitrator)


def needs_second_copy(spec: Spec, layer: Layer) -> bool:
    """Return whether a member refuses writes while it is the only one with current data.

    With two data hosts the file has to choose (`refusals`). Until it does, emergency commands keep writes going.
    """
    min_host_count = 3 if "promises.durability" in spec.implied else 2
    return spec.promises.durability is Durability.PROTECTION and len(data_hosts(layer)) >= min_host_count


def refusals(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse a default durability that would either stop writes at every reboot, or risk them."""
    if "promises.durability" in spec.implied and len(hosts := data_hosts(layer)) == 2:
        yield ask_for_durability(layer, hosts)


def new_defaults(spec: Spec, layer: Layer) -> Iterator[NewDefault]:
    """Name the durability, which MariaDB ignored before version 2.1."""
    if needs_second_copy(spec, layer):
        effect = "while no other member has the current data, writes are refused instead of going on with one copy"
        change = f"{layer.name} commits only on two servers"
        yield NewDefault(change, effect, "promises.durability: availability", since=(2, 1))


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Reject a layer of two hosts (neither has a majority alone), a misplaced arbitrator, and invalid parameters."""
    host_count, path = len(layer.hosts), ("layers", layer.name)
    if host_count == 2:
        message = "with two hosts the database stops when either of them dies: the other one has no majority"
        yield Problem((*path, "hosts"), message, "give the layer three hosts; one may be its `arbitrator`")
    arbitrator = GaleraOptions.of(layer).arbitrator
    if arbitrator and spec.sites:
        yield Problem((*path, "arbitrator"), "with two sites every member must keep data", "remove `arbitrator`")
    elif arbitrator and arbitrator not in layer.hosts:
        message = f"{arbitrator} is not a host of {layer.name}"
        yield Problem((*path, "arbitrator"), message, f"name one of {', '.join(layer.hosts)}")
    elif arbitrator and host_count == 1:
        message = "an arbitrator keeps no data, and there is no other host"
        yield Problem((*path, "arbitrator"), message, "give the layer three hosts")
    yield from _check_parameters(layer)


def check_sites(context: Context) -> Iterator[Problem]:
    """Reject a standby site for any MariaDB layer except the one that was created first.

    This is separate from `check`, because the cluster file alone does not show which layer came first.
    """
    if context.spec.sites and distinguishing_name(context.spec, context.layer):
        message = f"{context.layer.name} is an additional MariaDB layer; only the first one can have a standby site"
        hint = "remove `sites`, or let its applications share the first layer with `mutual_trust: true`"
        yield Problem(("layers", context.layer.name), message, hint, on_key=True)


def _check_parameters(layer: Layer) -> Iterator[Problem]:
    seen_names: set[str] = set()
    for name, value in GaleraOptions.of(layer).parameters.items():
        problem = validate_parameter(name, value)
        if normalize_name(name) in seen_names:
            problem = ParameterProblem(
                f"{name} is given twice: names are case-insensitive", "remove one", on_key=True
            )
        seen_names.add(normalize_name(name))
        if problem:
            yield Problem(("layers", layer.name, "parameters", name), problem.message, problem.hint, problem.on_key)


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Report a risky durability, harmful parameters, and a buffer pool that is too small."""
    options, hosts = GaleraOptions.of(layer), data_hosts(layer)
    durability, is_chosen = spec.promises.durability, "promises.durability" not in spec.implied
    if is_chosen and durability is Durability.PERFORMANCE and len(hosts) > 1:
        message = "`durability: performance` makes MariaDB no faster, and lets its last member commit on one disk"
        yield Finding(message, "promises", "remove `durability`, or write `availability`")
    elif is_chosen and durability is Durability.PROTECTION and len(hosts) == 1:
        message = "`durability: protection` has no effect on MariaDB with one host: it commits on one disk"
        yield Finding(message, "promises", "give the database three hosts, or remove `durability`")
    elif is_chosen:
        yield from find_lone_commit_weaknesses(durability, hosts, has_spare_replica=len(hosts) > 2)
    yield from parameter_risks(layer, options.parameters, options.writers == "all")
    if max(map(options.memory_bytes, layer.hosts)) < 32 * 2**20:
        message = (
            f"with only `{options.buffer_pool}`, nearly every query reads from disk, and large transactions fail"
        )
        yield Finding(message, f"layers.{layer.name}.buffer_pool", "write `buffer_pool: 256mb` or more")


def outage(context: Context, loss: Loss) -> Outage:
    """Return the outage that a loss of members causes. The database keeps running if a majority survives."""
    if len(loss.surviving_hosts) == len(context.peers):
        return NO_OUTAGE
    if 2 * len(loss.surviving_hosts) <= len(context.peers):
        return Outage(UNTIL_REPAIRED, "the database has no quorum", impact=Impact.DATABASE)
    surviving_copies = set(data_hosts(context.layer)).intersection(loss.surviving_hosts)
    if needs_second_copy(context.spec, context.layer) and len(surviving_copies) < 2:
        return Outage(UNTIL_REPAIRED, "writes are refused without a second copy", impact=Impact.DATABASE)
    return Outage(FAILOVER_S, "the database fails over", impact=Impact.DATABASE)
