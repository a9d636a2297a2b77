"""The settings of a cache, and a client that queries its servers and sentinels from one of its hosts."""

import grp
import pwd
import re
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple, TypeVar

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.memory_budget import Claim
from holdfast.host import commands, files, records
from holdfast.host.errors import HostError

USER = "valkey"
# A server or sentinel that takes longer than this counts as not answering.
TIMEOUT_S = 0.7
ResultT = TypeVar("ResultT")


@stored_keys(
    local_address="own",
    servers="data",
    tls_folder="tls",
    config_folder="folder",
    data_folder="state",
    server_unit="server",
    quarantine_program="put_aside",
    memory_claims="claims",
)
@dataclass(frozen=True, slots=True)
class CacheSettings:
    """The settings of one cache on one host.

    - ``group``: the name by which the sentinels know the cache.
    - ``local_address``: this host's address.
    - ``servers``, ``sentinels``: the addresses of all servers, and of all sentinels.
    - ``config_folder``, ``data_folder``: where the server and the sentinel keep their configuration and their data.
    - ``sentinel_settings``: the base file of the sentinel's configuration.
    - ``quarantine_program``: the program that moves damaged data aside.
    - ``memory_claims``: for each server's address, the memory that each layer on that host asks for. It is empty if
      the cluster file sets ``maxmemory``.
    - ``site``, ``remote_servers``: with two sites, this host's site, and the other site's addresses by host.
    """

    group: str
    local_address: str
    port: int
    sentinel_port: int
    servers: list[str]
    sentinels: list[str]
    quorum: int
    tls_folder: str
    passwords: dict[str, str]
    config_folder: str
    data_folder: str
    server_unit: str
    sentinel_settings: str
    quarantine_program: str
    layer: str = ""
    memory_claims: dict[str, dict[str, Claim]] = field(default_factory=dict)
    site: str = ""
    remote_servers: dict[str, str] = field(default_factory=dict)


class Leadership(NamedTuple):
    """The primary according to one sentinel. If sentinels disagree, the one with the highest epoch is right."""

    epoch: int
    primary: str


class Cache:
    """A client for the cache's servers and sentinels."""

    def __init__(self, settings: CacheSettings) -> None:
        self.settings = settings
        data_folder = Path(settings.data_folder)
        # The configuration files that the server and the sentinel start with.
        self.server_file, self.sentinel_file = data_folder / "valkey.conf", data_folder / "sentinel.conf"
        # This marker is created when a replica starts empty, and removed when it has saved a copy of the data.
        self.no_data_marker = data_folder / "no-copy"

    def has_data(self) -> bool:
        """Return whether this host's disk has a copy of the cache's data, however old."""
        has_manifest = any(Path(self.settings.data_folder).glob("appendonlydir/*.manifest"))
        return has_manifest and not self.no_data_marker.exists()

    def ask(
        self,
        address: str,
        port: int,
        user: str,
        *command: str,
        timeout_s: float = TIMEOUT_S,
        options: Sequence[str] = (),
    ) -> str:
        """Send a command to a server or sentinel and return the reply. Raises HostError for an error or no reply.

        The password is passed in the environment, to keep it out of the process list.
        """
        tls = self.settings.tls_folder
        credentials = ("--cert", f"{tls}/host.crt", "--key", f"{tls}/host.key", "--user", user, "--no-auth-warning")
        # Without -e, valkey-cli exits with 0 after an error reply.
        argv = ["valkey-cli", "-e", "-h", address, "-p", str(port), "--tls", "--cacert", f"{tls}/ca.crt"]
        environment = {"PATH": "/usr/bin:/bin", "REDISCLI_AUTH": self.settings.passwords[user]}
        result = commands.run([*argv, *credentials, *options, *command], timeout_s, env=environment)
        reply = result.stdout.strip()
        if not result.ok:
            raise HostError(f"{address}:{port}: {reply or result.stderr.strip()}")
        return reply

    @property
    def other_servers(self) -> list[str]:
        """The addresses of the servers on the other hosts."""
        return [address for address in self.settings.servers if address != self.settings.local_address]

    def info(self, address: str, timeout_s: float = TIMEOUT_S) -> dict[str, str]:
        """Return the INFO fields of a server as a dictionary; an empty one when it does not answer."""
        try:
            sections = ("server", "replication", "persistence", "keyspace", "memory")
            text = self.ask(address, self.settings.port, "probe", "INFO", *sections, timeout_s=timeout_s)
        except HostError:
            return {}
        return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)

    def sentinel_fields(self, address: str) -> Mapping[str, str]:
        """Return one sentinel's fields about the primary; empty if the sentinel does not answer."""
        command = ("SENTINEL", "PRIMARY", self.settings.group)
        try:
            lines = self.ask(address, self.settings.sentinel_port, "probe", *command).splitlines()
        except HostError:
            return {}
        # The reply alternates between field names and values.
        return dict(zip(lines[::2], lines[1::2], strict=False))

    def sentinel_leadership(self, address: str) -> Leadership | None:
        """Return the primary according to one sentinel, or None if it does not answer or is changing it."""
        fields = self.sentinel_fields(address)
        # In the last states of a failover, the reply has the new epoch, but still the former primary.
        if fields.get("failover-state") in ("reconf_slaves", "update_config"):
            return None
        return Leadership(int(fields["config-epoch"]), fields["ip"]) if fields else None

    def saved_leadership(self) -> Leadership | None:
        """Return the primary that this host's sentinel last saved in its file, or None."""
        if not self.sentinel_file.exists():
            return None
        text, group = self.sentinel_file.read_text(errors="replace"), self.settings.group
        primary_match = re.search(rf"^sentinel monitor {group} (\S+) ", text, re.MULTILINE)
        if not primary_match:
            return None
        epoch_match = re.search(rf"^sentinel config-epoch {group} (\d+)", text, re.MULTILINE)
        epoch = int(epoch_match.group(1)) if epoch_match else 0
        return Leadership(epoch, primary_match.group(1))

    def find_primary(self) -> tuple[Leadership, str]:
        """Return the primary with the highest known epoch, and a description of the evidence."""
        settings = self.settings
        other_sentinels = [address for address in settings.sentinels if address != settings.local_address]
        live_answers = query_all(self.sentinel_leadership, other_sentinels).values()
        known_leaderships = filter(None, (*live_answers, self.saved_leadership()))
        if candidates := [leadership for leadership in known_leaderships if leadership.primary in settings.servers]:
            newest = max(candidates)
            sentinel_count = sum(1 for answer in live_answers if answer)
            return newest, f"epoch {newest.epoch}, from {sentinel_count} other sentinels and this host's saved state"
        text = self.server_file.read_text(errors="replace") if self.server_file.exists() else ""
        replicaof_match = re.search(r"^replicaof (\S+) ", text, re.MULTILINE)
        if replicaof_match and replicaof_match.group(1) in settings.servers:
            return Leadership(0, replicaof_match.group(1)), "the last primary that this server followed"
        # When a cache grows from a single server, no sentinel knows the primary yet. That server has the data and
        # must remain the primary, even if it is not the first of ``servers``.
        if primary := self.find_running_primary(settings.servers):
            return Leadership(0, primary), "it is already the primary"
        return Leadership(0, settings.servers[0]), "the first host, as no primary is known"

    def find_running_primary(self, addresses: Sequence[str]) -> str:
        """Return the first of these servers that claims to be the primary; "" if none does."""
        infos = query_all(self.info, addresses)
        return next((address for address, info in infos.items() if info.get("role") == "master"), "")

    def write_file(self, path: Path, text: str) -> None:
        """Write a file atomically, accessible only to Valkey's system user."""
        files.replace(path, text, 0o600, pwd.getpwnam(USER).pw_uid, grp.getgrnam(USER).gr_gid)


def query_all(function: Callable[[str], ResultT], addresses: Sequence[str]) -> dict[str, ResultT]:
    """Call ``function`` for each address, and return the results by address.

    The calls run in parallel, so that dead hosts cost only one timeout in total.
    """
    with ThreadPoolExecutor(max_workers=8) as pool:
        return dict(zip(addresses, pool.map(function, addresses), strict=True))


def read_cache(path: str) -> Cache:
    """Return a client for the cache that a settings file describes."""
    return Cache(records.parse(CacheSettings, Path(path).read_text()))
