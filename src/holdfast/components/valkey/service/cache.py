# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""A cache as seen from one of its hosts: what is known of it, and how its servers and sentinels are asked."""

import grp
import json
import pwd
import re
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, TypeVar

from holdfast.host import files

USER = "valkey"
ANSWER_S = 0.7
# valkey-cli exits 0 for an error answer; its text tells.
REFUSAL = re.compile(r"(ERR|NOAUTH|NOPERM|WRONGPASS|NOGOODSLAVE|INPROG|NOREPLICAS|READONLY|IDONTKNOW)")
Found = TypeVar("Found")


class Refused(Exception):
    """A server that cannot be asked, or an answer that says no."""


@dataclass(frozen=True, slots=True)
class Facts:
    """What the programs must know.

    ``group``: what sentinels call the cache. ``own``: this host's address; ``data`` and ``sentinels``: those of all
    hosts with a server and with a sentinel. ``folder``: the configuration, ``state``: what the engines write.
    ``server``: the unit. ``sentinel_settings``: what a sentinel's own file is made from. ``put_aside``: the program
    that removes damaged data.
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


class View(NamedTuple):
    """Who leads, as somebody saw it; the newest epoch is right."""

    epoch: int
    primary: str


class Cache:
    """The cache's servers and sentinels, asked from this host."""

    def __init__(self, facts: Facts) -> None:
        self.facts = facts
        state = Path(facts.state)
        # What each start of the engines begins with.
        self.server_file, self.sentinel_file = state / "valkey.conf", state / "sentinel.conf"

    def ask(
        self,
        address: str,
        port: int,
        user: str,
        *words: str,
        timeout_s: float = ANSWER_S,
        options: Sequence[str] = (),
    ) -> str:
        """Ask a server or sentinel. Raises Refused.

        The password goes by the environment, not by the process list.
        """
        tls = self.facts.tls
        own = ("--cert", f"{tls}/host.crt", "--key", f"{tls}/host.key", "--user", user, "--no-auth-warning")
        argv = ["valkey-cli", "-h", address, "-p", str(port), "--tls", "--cacert", f"{tls}/ca.crt"]
        environment = {"PATH": "/usr/bin:/bin", "REDISCLI_AUTH": self.facts.passwords[user]}
        try:
            done = subprocess.run(
                [*argv, *own, *options, *words], env=environment, capture_output=True, text=True, timeout=timeout_s
            )
        except subprocess.TimeoutExpired:
            raise Refused(f"{address}:{port} gives no answer within {timeout_s} s") from None
        answer = done.stdout.strip()
        if done.returncode or REFUSAL.match(answer):
            raise Refused(f"{address}:{port}: {answer or done.stderr.strip()}")
        return answer

    def info(self, address: str) -> dict[str, str]:
        """Return INFO replication of a server as a dictionary; an empty one when it does not answer."""
        try:
            text = self.ask(address, self.facts.port, "probe", "INFO", "replication")
        except Refused:
            return {}
        return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)

    def sentinel_fields(self, address: str) -> Mapping[str, str]:
        """Return what one sentinel says about the primary, as a dictionary; an empty one when it does not answer."""
        words = ("SENTINEL", "PRIMARY", self.facts.group)
        try:
            told = self.ask(address, self.facts.sentinel_port, "probe", *words).splitlines()
        except Refused:
            return {}
        return dict(zip(told[::2], told[1::2], strict=False))

    def sentinel_view(self, address: str) -> View | None:
        """Return who leads as one sentinel sees it, or None."""
        fields = self.sentinel_fields(address)
        return View(int(fields["config-epoch"]), fields["ip"]) if fields else None

    def remembered(self) -> View | None:
        """Return who leads as this host's own sentinel wrote it down last, or None."""
        if not self.sentinel_file.exists():
            return None
        text, group = self.sentinel_file.read_text(errors="replace"), self.facts.group
        primary = re.search(rf"^sentinel monitor {group} (\S+) ", text, re.MULTILINE)
        epoch = re.search(rf"^sentinel config-epoch {group} (\d+)", text, re.MULTILINE)
        return View(int(epoch.group(1)) if epoch else 0, primary.group(1)) if primary else None

    def find_primary(self) -> tuple[View, str]:
        """Return who leads by the newest epoch that anybody can tell, and how that is known."""
        facts = self.facts
        others = [address for address in facts.sentinels if address != facts.own]
        live = [view for view in everywhere(self.sentinel_view, others) if view]
        views = [view for view in (*live, self.remembered()) if view and view.primary in facts.data]
        if views:
            found = max(views)
            return found, f"epoch {found.epoch}, told by {len(live)} other sentinels and this host's memory"
        text = self.server_file.read_text(errors="replace") if self.server_file.exists() else ""
        following = re.search(r"^replicaof (\S+) ", text, re.MULTILINE)
        if following and following.group(1) in facts.data:
            return View(0, following.group(1)), "the last one this server followed"
        return View(0, facts.data[0]), "the first host, as nobody knows another"

    def put(self, path: Path, text: str) -> None:
        """Put a file in place atomically, for the engine's user only."""
        files.replace(path, text, 0o600, pwd.getpwnam(USER).pw_uid, grp.getgrnam(USER).gr_gid)


def everywhere(function: Callable[[str], Found], addresses: Iterable[str]) -> list[Found]:
    """Ask all at once, so that dead hosts cost one timeout together."""
    with ThreadPoolExecutor(max_workers=8) as pool:
        return list(pool.map(function, addresses))


def read_cache(path: str) -> Cache:
    """Return the cache that a file tells of."""
    return Cache(Facts(**json.loads(Path(path).read_text())))


def carry_out(what: Callable[..., None], path: str, *words: str) -> None:
    """Do something with the cache that a file tells of. A refusal is printed, and ends the program with 1."""
    try:
        what(read_cache(path), *words)
    except Refused as refusal:
        print(refusal)
        sys.exit(1)
