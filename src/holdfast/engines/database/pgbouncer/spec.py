"""The names, ports and size of an application's pooler, and its rules."""

from collections.abc import Iterator
from dataclasses import dataclass

from holdfast.config.options.ports import POOLER_SLOTS
from holdfast.config.spec import ApplicationOptions, Layer, Problem, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.outage import NO_OUTAGE, UNTIL_REPAIRED, Impact, Loss, Outage
from holdfast.core.contract.thresholds import sessions_per_host

FIRST_PORT, FIRST_PAUSE_PORT = 26400, 27400
MIN_POOL_SIZE = 2


@dataclass(frozen=True, slots=True)
class PoolerNames:
    """The names of the pooler of one ``application``."""

    application: Layer

    @property
    def name(self) -> str:
        """The name of its unit and its folders."""
        return f"pooler-{self.application.name}"

    @property
    def user(self) -> str:
        """Its system user, whose name is no longer than that of the application's."""
        return f"pgb-{self.application.name}"

    @property
    def unit(self) -> str:
        """The unit of PgBouncer."""
        return f"{self.name}.service"

    @property
    def pause_name(self) -> str:
        """The name of the socket unit, and of its service, that pause the pooler."""
        return f"pause-{self.name}"

    @property
    def config_dir(self) -> str:
        """The folder with its settings, passwords and certificates."""
        return f"/etc/{self.name}"

    @property
    def settings_file(self) -> str:
        """The file with `PoolerSettings` of `service/console.py`."""
        return f"{self.config_dir}/settings.json"

    @property
    def run_dir(self) -> str:
        """The folder with the socket of its console."""
        return f"/run/{self.name}"

    @property
    def port(self) -> int:
        """The port for the application."""
        return FIRST_PORT + self.application.port_index(POOLER_SLOTS)

    @property
    def pause_port(self) -> int:
        """The port on which the database's hosts ask for a pause."""
        return FIRST_PAUSE_PORT + self.application.port_index(POOLER_SLOTS)


def find_database(spec: Spec, application: Layer) -> Layer | None:
    """Return the database that an application uses through a pooler; None if it has no pooler."""
    return next(filter(ApplicationOptions.of(application).is_pooled, spec.of_kind("database")), None)


def pool_size(context: Context, max_sessions: int) -> int:
    """Return how many sessions a pooler may open on a database that admits ``max_sessions``.

    Idle sessions count towards the host's share, so the poolers of a host leave a third of it to direct connections.
    """
    spec = context.spec
    local_applications = (layer for layer in spec.of_kind("app") if context.host.name in layer.hosts)
    databases = [find_database(spec, layer) for layer in local_applications]
    pooler_count = databases.count(find_database(spec, context.layer))
    host_share = sessions_per_host(max_sessions, len(spec.hosts_of("app")))
    return max(MIN_POOL_SIZE, host_share * 2 // 3 // pooler_count)


def check(spec: Spec, application: Layer) -> Iterator[Problem]:
    """Refuse a layer that has the name of an application's pooler."""
    name = "pgbouncer" if application.name == application.kind else f"pgbouncer-{application.name}"
    if name in spec.layers:
        message = f"{name} is the name of the pooler of {application.name}"
        yield Problem(("layers", name), message, "choose another name", on_key=True)


def outage(context: Context, loss: Loss) -> Outage:
    """Return the effect of a failure. Each server of the application has a pooler of its own."""
    if loss.surviving_hosts:
        return NO_OUTAGE
    return Outage(UNTIL_REPAIRED, f"{context.layer.name} cannot reach its database", impact=Impact.DATABASE)
