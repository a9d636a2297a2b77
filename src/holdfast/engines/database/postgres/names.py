"""The ports, units, paths, key prefix and secret names of a database cluster."""

from dataclasses import dataclass

from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.programs import LIBRARY
from holdfast.engines.database.postgres.service.pinned import AS_POSTGRES
from holdfast.engines.database.postgres.spec import PostgresOptions

# Each cluster has a folder below this prefix in the dcs, Patroni's distributed configuration store.
NAMESPACE = "/holdfast/"
# The name of the default database, and of the role that owns it. Both always exist, so that clients can use them
# without being listed in the cluster file.
ACCOUNT = "app"
CONFIG_ROOT = "/etc/patroni"
DATA_ROOT = "/var/lib/postgresql"
# TOOL_LAUNCHER starts the programs in `service/`, which all databases of a host share. COPY_LAUNCHER starts the
# program that runs a restored copy of a database.
TOOL_LAUNCHER, COPY_LAUNCHER = f"{LIBRARY}/postgres-tool", f"{LIBRARY}/postgres-copy"
# The folder of ``sitecustomize``, the module with Holdfast's patches to Patroni. Python loads it before Patroni.
PATCHES_DIR = f"{LIBRARY}/patroni"
# A layer with a custom name uses one of PORT_PAIRS pairs of ports, which begin at FIRST_PORT. A hash of the name
# selects the pair. The first port of the pair is PostgreSQL's, and the second is that of Patroni's API.
FIRST_PORT, PORT_PAIRS = 5500, 200


@dataclass(frozen=True, slots=True)
class PostgresNames:
    """The names of one database cluster, which are the same on all of its hosts.

    - ``scope``: the cluster's name in Patroni.
    - ``maintenance_name``: the name of the maintenance timer and service, without a suffix.
    - ``patroni_file``: Patroni's configuration file.
    - ``config_dir``: the folder with the rest of the configuration.
    - ``runtime_name``: the name of the cluster's folder below /run.
    - ``scripts_dir``: the folder of the cluster's shell scripts.
    - ``evidence_dir``: the folder in which a former leader's last writes are saved before pg_rewind discards them.
    - ``secret_prefix``: the prefix of the names of the cluster's passwords in the vault.
    """

    scope: str
    version: int
    port: int
    api_port: int
    unit: str
    maintenance_name: str
    patroni_file: str
    config_dir: str
    runtime_name: str
    scripts_dir: str
    evidence_dir: str
    secret_prefix: str

    @property
    def tls(self) -> str:
        """The folder of the cluster's certificates."""
        return f"{self.config_dir}/tls"

    @property
    def dynamic_file(self) -> str:
        """The file with the configuration that all members share, except for the parameters in ``restart_file``."""
        return f"{self.config_dir}/dynamic.json"

    @property
    def restart_file(self) -> str:
        """The file with the shared parameters that take effect only after a restart."""
        return f"{self.config_dir}/restart.json"

    @property
    def roles_file(self) -> str:
        """The file with the roles, their passwords and their databases."""
        return f"{self.config_dir}/roles.json"

    @property
    def data(self) -> str:
        """The folder of the server's data."""
        return f"{DATA_ROOT}/{self.version}/{self.scope}"

    @property
    def bin_dir(self) -> str:
        """The folder of the server's binaries."""
        return f"/usr/lib/postgresql/{self.version}/bin"

    @property
    def socket(self) -> str:
        """The server's Unix socket."""
        return f"/var/run/postgresql/.s.PGSQL.{self.port}"

    @property
    def guard_unit(self) -> str:
        """The unit that makes the leader step down when its disk is full or stalled."""
        return f"{self.runtime_name}-guard.service"

    @property
    def patronictl(self) -> str:
        """The patronictl command for this cluster, to be run as root on one of its hosts."""
        return f"patronictl -c {self.patroni_file}"

    @property
    def psql_argv(self) -> tuple[str, ...]:
        """The command that opens a local superuser session. It bypasses Debian's wrapper, which starts slowly."""
        return (*AS_POSTGRES, f"{self.bin_dir}/psql", "-XqAt", "-d", self.conninfo())

    def conninfo(self, database: str = "postgres") -> str:
        """Return the argument of ``psql -d`` for a local connection."""
        return database if self.port == 5432 else f"port={self.port} dbname={database}"

    @property
    def hold_file(self) -> str:
        """The state file that exists while a restore keeps this member stopped. It describes that restore."""
        return f"/run/postgresql/{self.scope}-held.json"

    @property
    def bootstrap_file(self) -> str:
        """The state file with the progress of a new cluster's bootstrap, on the member that runs it."""
        return f"/run/{self.runtime_name}/bootstrap.json"

    @property
    def skipped_patches_file(self) -> str:
        """The file that lists the patches in `sitecustomize` that are incompatible with the running Patroni."""
        return f"/run/{self.runtime_name}/unpatched.json"

    @property
    def election_patch_marker(self) -> str:
        """A marker that exists while the running Patroni has the patch `restrict_first_election`."""
        return f"/run/{self.runtime_name}/guarded"

    @property
    def corrupt_marker(self) -> str:
        """A marker that is created after a checksum failure, and removed when the member's data is replaced."""
        return f"{self.data}.corrupt"

    @property
    def bootstrap_marker(self) -> str:
        """A marker that exists while this member's bootstrap is unfinished."""
        return f"{self.data}.unfinished"

    @property
    def strict_marker(self) -> str:
        """The file that saves the previous value of ``synchronous_mode_strict`` while a restore forces it on."""
        return f"{self.data}.strict"

    @property
    def facts_file(self) -> str:
        """The file that describes this member to the programs on its host."""
        return f"{self.config_dir}/facts.json"

    def script(self, name: str) -> str:
        """Return the path of one of the cluster's shell scripts."""
        return f"{self.scripts_dir}/postgres-{name}"

    def program(self, name: str) -> tuple[str, ...]:
        """Return the command that runs a program of `service/` for this cluster. The caller appends arguments."""
        return (TOOL_LAUNCHER, name, self.facts_file)


def names_of(spec: Spec, layer: Layer) -> PostgresNames:
    """Return the names of a layer's database cluster."""
    # The layer named "database" gets the standard names and ports.
    name, is_default = layer.name, layer.name == layer.kind
    suffix = "" if is_default else f"-{name}"
    port = 5432 if is_default else FIRST_PORT + 2 * layer.name_hash(PORT_PAIRS)
    return PostgresNames(
        scope=f"{spec.name}{suffix}",
        version=PostgresOptions.of(layer).version,
        port=port,
        api_port=8008 if is_default else port + 1,
        # Debian ships a template unit for additional clusters.
        unit="patroni.service" if is_default else f"patroni@{name}.service",
        maintenance_name=f"postgres-upkeep{suffix}",
        patroni_file=f"{CONFIG_ROOT}/{'config' if is_default else name}.yml",
        config_dir=CONFIG_ROOT if is_default else f"{CONFIG_ROOT}/{name}",
        runtime_name=f"patroni{suffix}",
        scripts_dir=LIBRARY if is_default else f"{LIBRARY}/postgres{suffix}",
        evidence_dir=f"{DATA_ROOT}/evidence{suffix}",
        secret_prefix=f"database{suffix}",
    )


def own_names(context: Context) -> PostgresNames:
    """Return the names of the database cluster that a member belongs to."""
    return names_of(context.spec, context.layer)


def api_url(context: Context) -> str:
    """Return the URL of a member's Patroni API."""
    return f"https://{context.host.address}:{own_names(context).api_port}"


def stand_in_role(account: str) -> str:
    """Return the name of the role that logs in on behalf of an account while passwords are rotated.

    The name cannot clash with another account's, because account names have no hyphen.
    """
    return f"{account}-rotation"
