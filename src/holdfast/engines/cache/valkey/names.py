"""The names that a cache uses on its hosts: ports, units, paths and secrets."""

from dataclasses import dataclass

from holdfast.config.options.ports import CACHE_SLOTS
from holdfast.config.spec import Layer
from holdfast.core.contract.programs import LIBRARY

# The launcher of the programs in `service/`. All caches of a host share it.
TOOL = f"{LIBRARY}/cache-tool"
# A cache with a custom name uses one pair of ports from this range, chosen by a hash of the name.
FIRST_PORT = 10000


@dataclass(frozen=True, slots=True)
class CacheNames:
    """The names of one cache, which are the same on all of its hosts.

    - ``group``: the name by which the sentinels know the cache.
    - ``server``, ``sentinel``: the systemd units.
    - ``folder``: the folder of the configuration.
    - ``state``: the folder of the server's and the sentinel's data.
    - ``settings_file``: the settings of Holdfast's programs. It contains the password of the ACL user "operator",
      so it is kept outside ``folder``, to which Valkey's system user has write access.
    - ``library``: the folder of the cache's scripts.
    - ``secret_prefix``: the prefix of the names of the cache's secrets.
    """

    group: str
    port: int
    sentinel_port: int
    server: str
    sentinel: str
    folder: str
    state: str
    settings_file: str
    library: str
    secret_prefix: str

    @property
    def sentinel_settings(self) -> str:
        """The base file from which the sentinel's configuration is generated at each start."""
        return f"{self.folder}/sentinel.base.conf"

    @property
    def first_copy(self) -> str:
        """The unit that waits until an empty replica has the data."""
        return f"first-copy-{self.group}.service"

    @property
    def sizing(self) -> str:
        """The unit that sets ``maxmemory`` after a start."""
        return f"sizing-{self.group}.service"

    def script(self, name: str) -> str:
        """Return the path of one of the cache's scripts."""
        return f"{self.library}/cache-{name}"

    def program(self, name: str) -> tuple[str, ...]:
        """Return the command line that runs the program ``name`` of `service/` with this cache's settings."""
        return (TOOL, name, self.settings_file)

    def secret(self, user: str) -> str:
        """Return the name of the secret that holds a user's password."""
        return f"{self.secret_prefix}/{user}"


def names_of(layer: Layer) -> CacheNames:
    """Return the names of a cache layer."""
    if layer.name in ("", layer.kind):
        return DEFAULT_NAMES
    port = FIRST_PORT + 2 * layer.port_index(CACHE_SLOTS)
    return _derive_names(layer.name, port, sentinel_port=port + 1)


def _derive_names(name: str, port: int, sentinel_port: int) -> CacheNames:
    """Return the names of the cache with a custom ``name``, or of the default cache if ``name`` is empty."""
    # Instances of Debian's template units allow several servers on one host.
    instance = f"@{name}" if name else ""
    suffix = f"-{name}" if name else ""
    subfolder = f"/{name}" if name else ""
    return CacheNames(
        group=name or "cache",
        port=port,
        sentinel_port=sentinel_port,
        server=f"valkey-server{instance}.service",
        sentinel=f"valkey-sentinel{instance}.service",
        folder=f"/etc/valkey{subfolder}",
        state=f"/var/lib/valkey{suffix}",
        settings_file=f"/etc/holdfast/cache{suffix}.json",
        library=f"{LIBRARY}/cache{suffix}" if name else LIBRARY,
        secret_prefix=f"cache{suffix}",
    )


# The names of the layer that is simply called "cache".
DEFAULT_NAMES = _derive_names("", port=6379, sentinel_port=26379)
