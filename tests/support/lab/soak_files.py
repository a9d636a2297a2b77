"""The cluster files of our own soak tests: a covering array, in which every two features meet at least once."""

import json
from dataclasses import dataclass
from typing import Any

from holdfast.config.spec import LAB_COPY_HEADING, Spec
from holdfast.features.init.planning.first_file import spec_of
from holdfast.testing.lab.plan import Topology
from holdfast.testing.lab.topology import ENDPOINT
from scripts.soak.features import Runtime
from scripts.soak.till_source import till_options

PLAIN, ROUTED, PUBLIC = Topology.PLAIN, Topology.ROUTED, Topology.PUBLIC
PROGRAM, PHP, CONTAINER = Runtime.PROGRAM, Runtime.PHP, Runtime.CONTAINER
IMPOSSIBLE = {
    ("two sites", "memcached"): "`check` refuses it",
    ("container", "shared files"): "`check` refuses a shared folder for a container",
    ("two sites", "provider's address"): "the lab plays two sites at providers only with WireGuard",
}
# For a file that is only read.
NOWHERE = {
    "s3": "{s3: {endpoint: localhost, bucket: backups, access_key: a, secret_key: a}}",
    "sftp": "{sftp: {server: localhost, user: a, path: /a, key: a, known_hosts: a}}",
}
# Five hosts have roles. The application shares one with its database, as a staging copy needs.
ROLES = {"edge": "ab", "app": "abc", "cache": "abc", "files": "abc", "database": "cde"}


@dataclass(frozen=True, slots=True)
class SoakFile:
    """``size``: the hosts of the first site. ``words``: its engines, its storage, and what else it has."""

    network: Topology
    size: int
    runtime: Runtime
    words: str

    def has(self, *words: str) -> list[str]:
        """Return those of some words that it has."""
        return [each for each in words if each in self.words.split()]

    @property
    def storage(self) -> str:
        """The kind of its off-site storage; "" for none."""
        return "".join(self.has(*NOWHERE))

    @property
    def spec(self) -> Spec:
        """The file as Holdfast reads it."""
        return spec_of(self.text(NOWHERE.get(self.storage, "")))

    def text(self, place: str = "") -> str:
        """Return the file. ``place``: its off-site storage, once that has an address."""
        # A bucket beside a host, as the pages advise; SFTP alone.
        beside = f"{{hosts: [{'abcde'[self.size - 1]}]}}, " if self.has("s3") else ""
        lines = [
            "name: soak",
            *(["wireguard: true"] if self.network is PUBLIC else []),
            *(["sites: {north: {}, south: {standby: true}}"] if self.has("sites") else []),
            "hosts:",
            *(f"  {name}: {json.dumps(each)}" for name, each in self._hosts().items()),
            "layers:",
            *(f"  {name}: {json.dumps(each)}" for name, each in self._layers().items()),
            f"  backup: {{to: [{beside}{place}]}}" if place else "  backup: {}",
        ]
        return LAB_COPY_HEADING + "\n".join([*lines, ""])

    def _hosts(self) -> dict[str, dict[str, str]]:
        hosts = {
            name: {"address": f"10.86.47.{number}", "public": f"198.51.100.{number}"}
            for number, name in enumerate("abcde"[: self.size], 11)
        }
        if self.has("sites"):
            hosts["z"] = {"address": "10.86.48.11", "public": "203.0.113.11", "site": "south"}
        unused = {PLAIN: "public", PUBLIC: "address"}.get(self.network)
        return {name: {key: text for key, text in each.items() if key != unused} for name, each in hosts.items()}

    def _layers(self) -> dict[str, dict[str, Any]]:
        announce = {"provider": "hetzner", "key": "provider.token", "endpoint": ENDPOINT}
        edges: dict[Topology, dict[str, Any]] = {
            PLAIN: {"vip": "10.86.47.100"},
            ROUTED: {"vip": "198.51.100.100", "announce": announce},
        }
        # The file's own application is a till without customers.
        app = {"source": "app", "database": "database", "workers": {}, "environment": {"UPLOADS": "unused"}}
        layers = {"edge": edges.get(self.network, {}), "app": till_options(self.runtime) | app}
        for name, engine in zip(("database", "second"), self.has("postgres", "galera"), strict=False):
            layers[name] = {"kind": "database", "engine": engine}
        if self.has("files"):
            layers["app"]["files"] = ["uploads"]
        for engine in self.has("valkey", "memcached"):
            layers["cache"] = {"engine": engine}
        if self.has("memcached") and self.network is not PUBLIC:
            layers["cache"]["unencrypted"] = True
        layers |= {kind: {} for kind in self.has("files", "logs", "metrics")}
        for name in layers.keys() & ROLES if self.size > 3 else ():
            layers[name]["hosts"] = list(ROLES[name])
        return layers


# Found by a search that preferred light clusters. A change here gives old seeds other files.
FILES = (
    SoakFile(PLAIN, 3, PROGRAM, "galera valkey files logs metrics sites"),
    SoakFile(ROUTED, 3, PHP, "postgres s3 valkey logs metrics"),
    SoakFile(PUBLIC, 3, CONTAINER, "galera sftp memcached logs metrics"),
    SoakFile(PLAIN, 5, PHP, "postgres sftp valkey files sites"),
    SoakFile(PUBLIC, 5, PROGRAM, "postgres s3 memcached files"),
    SoakFile(PLAIN, 1, CONTAINER, "postgres galera s3 valkey sites"),
    SoakFile(PLAIN, 3, PHP, "galera memcached logs metrics"),
    SoakFile(ROUTED, 5, CONTAINER, "galera logs metrics"),
    SoakFile(PUBLIC, 1, PHP, "postgres valkey files logs metrics sites"),
    SoakFile(ROUTED, 1, PROGRAM, "postgres sftp memcached files"),
)


def file_of(seed: int) -> SoakFile:
    """Return the file of a seed: they take turns, and seed 1 has the first."""
    return FILES[(seed - 1) % len(FILES)]
