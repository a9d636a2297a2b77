#!/usr/bin/python3 -Es
"""Before etcd starts: etcd-start DATA NAME PEER_URL CLIENT_URL…

A member that has data just starts. One without data asks the others (CLIENT_URLs): when they know it as a member that
has run before, it lost its disk and with it what it voted for, so its old entry is removed and it joins as a new
member; when they form a cluster without it, it joins. When nobody has a quorum yet, this is the first start of all.

A member that has just exited with an error because its store is damaged, or older than the others know it, moves the
store to its quarantine and joins like one without. That needs a quorum of the others, so never all members do it.
"""

import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from holdfast.host import crashes, peers, quarantine
from holdfast.host.dcs import ask_once
from holdfast.host.waiting import retried

TLS = "/etc/etcd/tls"
ENVIRONMENT = Path("/run/etcd/environment")
REQUEST_TIMEOUT_S = 3.0
# The engine adds nobody until all members have been connected for 5 s, and another one may just have joined.
ADD_TIMEOUT_S = 15.0
# What a member says that is not there, or not well.
TROUBLE = (*peers.TROUBLE, KeyError)
# What it says of damaged data as it ends. On a full disk it panics, too, and is well when there is room.
DAMAGED = re.compile(
    r"panic|crc mismatch|cannot be repaired|corrupt|unexpected fault|invalid database|failed to find database"
)
FULL = re.compile("no space left", re.IGNORECASE)
# An entry of a member, as the others know it.
Entry = dict[str, Any]


class Cluster:
    """The other members."""

    def __init__(self, urls: Sequence[str]) -> None:
        self.urls, self.context = urls, peers.credentials(TLS)

    def ask(self, url: str, path: str, body: Entry) -> Entry:
        """Return what a member answers about the members. Raises what `TROUBLE` holds."""
        found: Entry = ask_once(url, f"/v3/cluster/member/{path}", body, self.context, REQUEST_TIMEOUT_S)
        return found

    def members(self) -> tuple[str, list[Entry]] | None:
        """Return who answered first, and the members as a quorum knows them; None when there is no quorum."""
        for url in self.urls:
            try:
                return url, self.ask(url, "list", {"linearizable": True})["members"]
            except TROUBLE:
                continue
        return None


def decide(members: list[Entry] | None, peer_url: str) -> tuple[str, Entry]:
    """Return what to do (start, join, replace, added) and the own entry in the others' list, if there is one."""
    if members is None:
        return "start", {}
    own = next((each for each in members if peer_url in each["peerURLs"]), None)
    if own is None:
        return "join", {}
    if own.get("clientURLs"):
        return "replace", own
    # Named but never seen: the first start of all. Without name: added, and stopped before it could start.
    return ("start" if own.get("name") else "added"), own


def initial_cluster(members: list[Entry], name: str, peer_url: str) -> str:
    """Return the cluster that a member joins, as the engine wants it."""
    known = {each["peerURLs"][0]: each.get("name", "") for each in members} | {peer_url: name}
    return ",".join(f"{each}={url}" for url, each in sorted(known.items()) if each)


def is_damaged(journal: str) -> bool:
    """Tell whether a member ended because of its data."""
    return bool(DAMAGED.search(journal)) and not FULL.search(journal)


def has_wal(data: Path) -> bool:
    """Tell whether a member has a WAL: the record of what it has voted for."""
    folder = data / "member" / "wal"
    return folder.is_dir() and any(each.suffix == ".wal" for each in folder.iterdir())


def put_aside(cluster: Cluster, data: Path) -> None:
    """Make a member with damaged data one without, if others have a quorum. Raises NoSpaceError."""
    journal = "\n".join(crashes.read_fatal_output("etcd.service", (data / "member").stat().st_ctime))
    if has_wal(data) and not is_damaged(journal):
        return
    if cluster.members() is None:
        print(f"{data} is damaged; kept in use, as the other members have no quorum")
        return
    kept = quarantine.keep(data, quarantine.beside(data))
    print(f"{data} is damaged: put aside as {kept}")


def add(cluster: Cluster, url: str, entry: Entry) -> list[Entry]:
    """Add a member and return all. One more than before is a learner: a failed start must not cost the quorum."""
    return retried(lambda: list(cluster.ask(url, "add", entry)["members"]), TROUBLE, ADD_TIMEOUT_S, interval_s=0.5)


def join(cluster: Cluster, name: str, peer_url: str) -> None:
    """Have the others know this member as a new one, if they form a cluster already."""
    found = cluster.members()
    if found is None:
        return
    url, members = found
    action, own = decide(members, peer_url)
    if action == "start":
        return
    print(f"no data here, but {url} knows the cluster: {action} {name}")
    if action == "replace":
        cluster.ask(url, "remove", {"ID": own["ID"]})
    if action in ("join", "replace"):
        members = add(cluster, url, {"peerURLs": [peer_url], "isLearner": action == "join"})
    known = initial_cluster(members, name, peer_url)
    ENVIRONMENT.write_text(f"ETCD_INITIAL_CLUSTER_STATE=existing\nETCD_INITIAL_CLUSTER={known}\n")


def main(folder: str, name: str, peer_url: str, *client_urls: str) -> None:
    """Do what is needed before this member starts."""
    data = Path(folder)
    ENVIRONMENT.unlink(missing_ok=True)
    if not client_urls:
        return
    cluster = Cluster(client_urls)
    if (data / "member").is_dir():
        put_aside(cluster, data)
    if not has_wal(data):
        join(cluster, name, peer_url)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (*TROUBLE, quarantine.NoSpaceError) as error:
        sys.exit(f"{type(error).__name__}: {error}")
