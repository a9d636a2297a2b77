"""A cache as seen from one of its hosts: what is known of it, and how its servers and sentinels are asked."""

import grp
import pwd
import re
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple, TypeVar

from holdfast.host import commands, files, records
from holdfast.host.errors import Failed
from holdfast.model.memory_budget import Claim

USER = "valkey"
# A server or sentinel that is silent for so long counts as not answering.
TIMEOUT_S = 0.7
# valkey-cli exits 0 for an error answer; its text tells.
REFUSAL = re.compile(r"(ERR|NOAUTH|NOPERM|WRONGPASS|NOGOODSLAVE|INPROG|NOREPLICAS|READONLY|IDONTKNOW)")
Found = TypeVar("Found")


@dataclass(frozen=True, slots=True)
class Facts:
    """What the programs must know.

    ``group``: what sentinels call the cache. ``own``: this host's address; ``data`` and ``sentinels``: those of all
    hosts with a server and with a sentinel. ``folder``: the configuration, ``state``: what the engines write.
    ``server``: the unit. ``sentinel_settings``: what a sentinel's own file is made from. ``put_aside``: the program
    that removes damaged data. ``claims``: by address, those on the memory of each host with a server; empty if the
    cluster file sets ``maxmemory``.
    """

    group: str
    own: str
    port: int
    sentinel_port: int
    data: list[str]
    sentinels: list[str]
    quorum: int
    tls: str
    passwords: dict[str, str]
    folder: str
    state: str
    server: str
    sentinel_settings: str
    put_aside: str
    layer: str = ""
    claims: dict[str, dict[str, Claim]] = field(default_factory=dict)


class Leadership(NamedTuple):
    """Who is the primary according to one sentinel; the newest epoch is right."""

    epoch: int
    primary: str


class Cache:
    """The cache's servers and sentinels, asked from this host."""

    def __init__(self, facts: Facts) -> None:
        self.facts = facts
        state = Path(facts.state)
        # What each start of the engines begins with.
        self.server_file, self.sentinel_file = state / "valkey.conf", state / "sentinel.conf"
        # Exists from the start of an empty replica until it has saved its first copy.
        self.no_copy_file = state / "no-copy"

    def has_copy(self) -> bool:
        """Return whether this host's disk has the cache's data, as of some moment."""
        return any(Path(self.facts.state).glob("appendonlydir/*.manifest")) and not self.no_copy_file.exists()

    def ask(
        self,
        address: str,
        port: int,
        user: str,
        *words: str,
        timeout_s: float = TIMEOUT_S,
        options: Sequence[str] = (),
    ) -> str:
        """Ask a server or sentinel. Raises Failed for an error, or for no answer.

        The password goes by the environment, not by the process list.
        """
        tls = self.facts.tls
        own = ("--cert", f"{tls}/host.crt", "--key", f"{tls}/host.key", "--user", user, "--no-auth-warning")
        argv = ["valkey-cli", "-h", address, "-p", str(port), "--tls", "--cacert", f"{tls}/ca.crt"]
        environment = {"PATH": "/usr/bin:/bin", "REDISCLI_AUTH": self.facts.passwords[user]}
        done = commands.run([*argv, *own, *options, *words], timeout_s, env=environment)
        answer = done.stdout.strip()
        if not done.ok or REFUSAL.match(answer):
            raise Failed(f"{address}:{port}: {answer or done.stderr.strip()}")
        return answer

    def info(self, address: str) -> dict[str, str]:
        """Return the INFO fields of a server as a dictionary; an empty one when it does not answer."""
        try:
            sections = ("server", "replication", "persistence", "keyspace", "memory")
            text = self.ask(address, self.facts.port, "probe", "INFO", *sections)
        except Failed:
            return {}
        return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)

    def sentinel_fields(self, address: str) -> Mapping[str, str]:
        """Return what one sentinel says about the primary, as a dictionary; an empty one when it does not answer."""
        words = ("SENTINEL", "PRIMARY", self.facts.group)
        try:
            told = self.ask(address, self.facts.sentinel_port, "probe", *words).splitlines()
        except Failed:
            return {}
        return dict(zip(told[::2], told[1::2], strict=False))

    def sentinel_leadership(self, address: str) -> Leadership | None:
        """Return who leads as one sentinel sees it, or None."""
        fields = self.sentinel_fields(address)
        return Leadership(int(fields["config-epoch"]), fields["ip"]) if fields else None

    def remembered(self) -> Leadership | None:
        """Return who leads as this host's own sentinel wrote it down last, or None."""
        if not self.sentinel_file.exists():
            return None
        text, group = self.sentinel_file.read_text(errors="replace"), self.facts.group
        primary = re.search(rf"^sentinel monitor {group} (\S+) ", text, re.MULTILINE)
        epoch = re.search(rf"^sentinel config-epoch {group} (\d+)", text, re.MULTILINE)
        return Leadership(int(epoch.group(1)) if epoch else 0, primary.group(1)) if primary else None

    def find_primary(self) -> tuple[Leadership, str]:
        """Return who leads by the newest epoch that anybody can tell, and how that is known."""
        facts = self.facts
        others = [address for address in facts.sentinels if address != facts.own]
        live = [each for each in everywhere(self.sentinel_leadership, others) if each]
        claims = [each for each in (*live, self.remembered()) if each and each.primary in facts.data]
        if claims:
            found = max(claims)
            return found, f"epoch {found.epoch}, told by {len(live)} other sentinels and this host's memory"
        text = self.server_file.read_text(errors="replace") if self.server_file.exists() else ""
        following = re.search(r"^replicaof (\S+) ", text, re.MULTILINE)
        if following and following.group(1) in facts.data:
            return Leadership(0, following.group(1)), "the last one this server followed"
        # A single server has no sentinel, and need not be the first of the hosts that join it.
        roles = zip(facts.data, everywhere(self.info, facts.data), strict=True)
        if leading := [address for address, answer in roles if answer.get("role") == "master"]:
            return Leadership(0, leading[0]), "it leads already"
        return Leadership(0, facts.data[0]), "the first host, as nobody knows another"

    def put(self, path: Path, text: str) -> None:
        """Put a file in place atomically, for the engine's user only."""
        files.replace(path, text, 0o600, pwd.getpwnam(USER).pw_uid, grp.getgrnam(USER).gr_gid)


def everywhere(function: Callable[[str], Found], addresses: Iterable[str]) -> list[Found]:
    """Ask all at once, so that dead hosts cost one timeout together."""
    with ThreadPoolExecutor(max_workers=8) as pool:
        return list(pool.map(function, addresses))


def read_cache(path: str) -> Cache:
    """Return the cache that a file tells of."""
    return Cache(records.parse(Facts, Path(path).read_text()))


def carry_out(what: Callable[..., None], path: str, *words: str) -> None:
    """Do something with the cache that a file tells of. A refusal is printed, and ends the program with 1."""
    try:
        what(read_cache(path), *words)
    except Failed as refusal:
        print(refusal)
        sys.exit(1)
