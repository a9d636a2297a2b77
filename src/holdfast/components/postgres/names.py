"""What a database cluster is called on its hosts: ports, units, paths, its place in the dcs, its secrets."""

from dataclasses import dataclass

from holdfast.components.postgres.spec import PostgresOptions
from holdfast.model.component import Context
from holdfast.model.programs import LIBRARY
from holdfast.model.spec import Layer, Spec

# Below it each cluster has a folder in the dcs.
NAMESPACE = "/holdfast/"
# A database and its owner that are always there: for clients that are no application of the file.
ACCOUNT = "app"
CONFIGURATION = "/etc/patroni"
DATA = "/var/lib/postgresql"
# Starts one of the programs that all databases of a host share, and the one that runs copies of them.
TOOL, COPY = f"{LIBRARY}/postgres-tool", f"{LIBRARY}/postgres-copy"
# Where Python finds ``sitecustomize``, which it loads before Patroni.
PATCHES = f"{LIBRARY}/patroni"
# Where a cluster with a name of its own listens: one of so many pairs of ports, which follows from the name.
FIRST_PORT, PAIRS = 5500, 200
# Before a command line: it runs as the server itself does.
AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups")


@dataclass(frozen=True, slots=True)
class Names:
    """The names of one database cluster, the same on all of its hosts.

    ``scope``: what Patroni calls it. ``config``: Patroni's own file; ``folder`` has the rest of its configuration.
    ``runtime``: below /run. ``library``: of its scripts. ``upkeep``: its maintenance unit. ``evidence``: what a
    deposed leader wrote last, kept before it is rewound. ``secrets``: what the names of its passwords begin with.
    """

    scope: str
    version: int
    port: int
    api_port: int
    unit: str
    upkeep: str
    config: str
    folder: str
    runtime: str
    library: str
    evidence: str
    secrets: str

    @property
    def tls(self) -> str:
        """The folder of its certificates."""
        return f"{self.folder}/tls"

    @property
    def dynamic(self) -> str:
        """What all members share, but for ``restart``."""
        return f"{self.folder}/dynamic.json"

    @property
    def restart(self) -> str:
        """Parameters that only a restart brings into force, the same for all members."""
        return f"{self.folder}/restart.json"

    @property
    def roles(self) -> str:
        """Roles, their passwords and databases."""
        return f"{self.folder}/roles.json"

    @property
    def data(self) -> str:
        """The folder of the server's data."""
        return f"{DATA}/{self.version}/{self.scope}"

    @property
    def programs(self) -> str:
        """The folder with the server's own programs."""
        return f"/usr/lib/postgresql/{self.version}/bin"

    @property
    def socket(self) -> str:
        """Where the server answers on its own host."""
        return f"/var/run/postgresql/.s.PGSQL.{self.port}"

    @property
    def guard(self) -> str:
        """The unit that makes its leader step down when the disk is full or stalled."""
        return f"{self.runtime}-guard.service"

    @property
    def patronictl(self) -> str:
        """How operators call it for this cluster, as root on one of its hosts."""
        return f"patronictl -c {self.config}"

    def conninfo(self, database: str = "postgres") -> str:
        """Return what ``psql -d`` takes on the server's own host."""
        return database if self.port == 5432 else f"port={self.port} dbname={database}"

    @property
    def held(self) -> str:
        """Says why this member waits while the cluster is restored."""
        return f"/run/postgresql/{self.scope}-held.json"

    @property
    def bootstrap_note(self) -> str:
        """Says how far the bootstrap of a new cluster is, on the member that runs it."""
        return f"/run/{self.runtime}/bootstrap.json"

    @property
    def unpatched(self) -> str:
        """Lists the patches of `service/sitecustomize.py` that do not fit the running Patroni, if there are any."""
        return f"/run/{self.runtime}/unpatched.json"

    @property
    def guarded(self) -> str:
        """Exists while the running Patroni has the patch that guards an election in an empty dcs."""
        return f"/run/{self.runtime}/guarded"

    @property
    def corrupt(self) -> str:
        """Exists from a checksum failure until the member gets new data."""
        return f"{self.data}.corrupt"

    @property
    def unfinished(self) -> str:
        """Exists until that member's bootstrap has ended."""
        return f"{self.data}.unfinished"

    @property
    def strict(self) -> str:
        """Exists while a restore has switched strict synchronous mode on, and holds the earlier value."""
        return f"{self.data}.strict"

    @property
    def facts(self) -> str:
        """What the programs must know of its member on a host."""
        return f"{self.folder}/facts.json"

    def script(self, name: str) -> str:
        """Return the path of one of its scripts."""
        return f"{self.library}/postgres-{name}"

    def program(self, name: str) -> tuple[str, ...]:
        """Return how one of the programs is called for it, without further arguments."""
        return (TOOL, name, self.facts)


def names_of(spec: Spec, layer: Layer) -> Names:
    """Return the names of the database cluster that a layer is."""
    own, first = layer.name, layer.name == layer.kind
    # The layer that is called like its kind has the usual names and ports.
    suffix, port = ("", 5432) if first else (f"-{own}", FIRST_PORT + 2 * layer.number_below(PAIRS))
    return Names(
        scope=f"{spec.name}{suffix}",
        version=PostgresOptions.of(layer).version,
        port=port,
        api_port=8008 if first else port + 1,
        # Debian has a template for one cluster of several.
        unit="patroni.service" if first else f"patroni@{own}.service",
        upkeep=f"postgres-upkeep{suffix}",
        config=f"{CONFIGURATION}/{'config' if first else own}.yml",
        folder=CONFIGURATION if first else f"{CONFIGURATION}/{own}",
        runtime=f"patroni{suffix}",
        library=LIBRARY if first else f"{LIBRARY}/postgres{suffix}",
        evidence=f"{DATA}/evidence{suffix}",
        secrets=f"database{suffix}",
    )


def own_names(context: Context) -> Names:
    """Return the names of the database cluster that a member belongs to."""
    return names_of(context.spec, context.layer)


def api_url(context: Context) -> str:
    """Return where Patroni's API of a member answers."""
    return f"https://{context.host.address}:{own_names(context).api_port}"


def stand_in(account: str) -> str:
    """Return the role that logs in for an account during a rotation. No account has a hyphen in its name."""
    return f"{account}-rotation"
