"""What a cache is called on its hosts: ports, units, paths, its secrets."""

from dataclasses import dataclass

from holdfast.model.programs import LIBRARY
from holdfast.model.spec import Layer

# Starts one of the programs that all caches of a host share.
TOOL = f"{LIBRARY}/cache-tool"
# Where a cache that is not called just so listens: one of so many pairs of ports, which follows from its name.
FIRST_PORT, PAIRS = 10000, 5000


@dataclass(frozen=True, slots=True)
class Names:
    """The names of one cache, the same on all of its hosts.

    ``group``: what its sentinels call it. ``folder``: its configuration; ``state``: what its engines write.
    ``facts``: what its programs must know; not in the folder, where the engine's user may write, as it holds the
    operator's password. ``library``: of its scripts. ``secrets``: what the names of its passwords begin with.
    """

    group: str
    port: int
    sentinel_port: int
    server: str
    sentinel: str
    folder: str
    state: str
    facts: str
    probe_password: str
    library: str
    secrets: str

    @property
    def sentinel_settings(self) -> str:
        """What each start of the sentinel makes its own file from."""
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
        """Return the path of one of its scripts."""
        return f"{self.library}/cache-{name}"

    def program(self, name: str) -> tuple[str, ...]:
        """Return how one of the programs is called for it, without further arguments."""
        return (TOOL, name, self.facts)

    def secret(self, user: str) -> str:
        """Return the name of a user's password."""
        return f"{self.secrets}/{user}"


def names_of(layer: Layer) -> Names:
    """Return the names of the cache that a layer is."""
    own = layer.name
    if own in ("", layer.kind):
        return FIRST
    port = FIRST_PORT + 2 * layer.number_below(PAIRS)
    return Names(
        group=own,
        port=port,
        sentinel_port=port + 1,
        # Debian's templates for one server of several.
        server=f"valkey-server@{own}.service",
        sentinel=f"valkey-sentinel@{own}.service",
        folder=f"/etc/valkey/{own}",
        state=f"/var/lib/valkey-{own}",
        facts=f"/etc/holdfast/cache-{own}.json",
        probe_password=f"/etc/holdfast/cache-{own}-probe.env",
        library=f"{LIBRARY}/cache-{own}",
        secrets=f"cache-{own}",
    )


# Those of the cache that is called just that.
FIRST = Names(
    group="cache",
    port=6379,
    sentinel_port=26379,
    server="valkey-server.service",
    sentinel="valkey-sentinel.service",
    folder="/etc/valkey",
    state="/var/lib/valkey",
    facts="/etc/holdfast/cache.json",
    probe_password="/etc/holdfast/cache-probe.env",  # noqa: S106 (its file)
    library=LIBRARY,
    secrets="cache",
)
