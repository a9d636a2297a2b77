"""Prepare the start of etcd: etcd-start DATA NAME PEER_URL CLIENT_URL…

A member with data just starts. A member without data asks the other members (CLIENT_URLs) for the member list:

- If the list shows that this member has run before, the member has lost its disk, including the record of its votes.
  Its old entry is removed, and it joins as a new member.
- If this member is not in the list, it joins as a new member.
- If the other members have no quorum yet, this is the cluster's first start.

If the member has just crashed because its store is damaged or outdated, the store is quarantined, and the member
joins as if it had no data. This requires that the other members have a quorum, so it cannot happen on all members at
once.
"""

import re
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from holdfast.host import crashes, quarantine
from holdfast.host.dcs import REQUEST_ERRORS
from holdfast.host.waiting import retry_call

from .client import create_client

ENVIRONMENT = Path("/run/etcd/environment")
# How long to retry adding this member. etcd refuses that until all members have been connected for 5 s, and another
# member may just have joined.
ADD_TIMEOUT_S = 15.0
# etcd's fatal messages about damaged data. A panic caused by a full disk is not damage: see `is_damaged`.
DAMAGE_PATTERN = re.compile(
    r"panic|crc mismatch|cannot be repaired|corrupt|unexpected fault|invalid database|failed to find database"
)
DISK_FULL_PATTERN = re.compile("no space left", re.IGNORECASE)
# One entry of the cluster's member list.
MemberEntry = dict[str, Any]


class Cluster:
    """A client for the other members."""

    def __init__(self, urls: Sequence[str]) -> None:
        self.urls, self.send_request = urls, create_client()

    def list_members(self) -> tuple[str, list[MemberEntry]] | None:
        """Return the first URL that answers and the quorum's member list, or None if there is no quorum."""
        for url in self.urls:
            with suppress(*REQUEST_ERRORS):
                return url, self.send_request(url, "/cluster/member/list", {"linearizable": True})["members"]
        return None


def decide_start_action(members: list[MemberEntry] | None, peer_url: str) -> tuple[str, MemberEntry]:
    """Return what a member without data must do, and its entry in the member list if it has one.

    - ``start``: take part in the first start of the cluster.
    - ``join``: add itself to the cluster, which does not list it.
    - ``replace``: remove its old entry and add itself again, because it has run before and lost its data.
    - ``added``: start as a new member; it was already added by an earlier attempt.
    """
    if members is None:
        return "start", {}
    local_entry = next((member for member in members if peer_url in member["peerURLs"]), None)
    if local_entry is None:
        return "join", {}
    if local_entry.get("clientURLs"):
        return "replace", local_entry
    # The entry has no client URL, so this member has never run. If the entry has a name, it comes from the initial
    # cluster configuration. Otherwise the member was added later, but stopped before it could start.
    return ("start" if local_entry.get("name") else "added"), local_entry


def format_initial_cluster(members: list[MemberEntry], name: str, peer_url: str) -> str:
    """Return the value of ETCD_INITIAL_CLUSTER for a joining member."""
    name_by_url = {member["peerURLs"][0]: member.get("name", "") for member in members} | {peer_url: name}
    return ",".join(f"{member_name}={url}" for url, member_name in sorted(name_by_url.items()) if member_name)


def is_damaged(journal: str) -> bool:
    """Return whether the journal shows that the member exited because of damaged data."""
    return bool(DAMAGE_PATTERN.search(journal)) and not DISK_FULL_PATTERN.search(journal)


def has_wal(data_dir: Path) -> bool:
    """Return whether the member has a WAL, which records its votes."""
    folder = data_dir / "member" / "wal"
    return folder.is_dir() and any(path.suffix == ".wal" for path in folder.iterdir())


def quarantine_if_damaged(cluster: Cluster, data_dir: Path) -> None:
    """Quarantine damaged data, provided that the other members have a quorum. Raises NoSpaceError."""
    journal = "\n".join(crashes.read_fatal_output("etcd.service", (data_dir / "member").stat().st_ctime))
    if has_wal(data_dir) and not is_damaged(journal):
        return
    if cluster.list_members() is None:
        print(f"{data_dir} is damaged, but stays in use because the other members have no quorum")
        return
    quarantine_path = quarantine.move_in(data_dir, quarantine.default_path(data_dir))
    print(f"{data_dir} is damaged: put aside as {quarantine_path}")


def join_cluster(cluster: Cluster, name: str, peer_url: str) -> None:
    """Add this member to the cluster, if the other members have already formed one."""
    listing = cluster.list_members()
    if listing is None:
        return
    url, members = listing
    action, local_entry = decide_start_action(members, peer_url)
    if action == "start":
        return
    print(f"this member has no data, but {url} is in a cluster; start action for {name}: {action}")
    if action == "replace":
        cluster.send_request(url, "/cluster/member/remove", {"ID": local_entry["ID"]})
    if action in ("join", "replace"):
        # A member that enlarges the cluster joins as a learner, which has no vote. So the cluster keeps its quorum
        # even if this member then fails to start.
        new_entry = {"peerURLs": [peer_url], "isLearner": action == "join"}
        add_member = partial(cluster.send_request, url, "/cluster/member/add", new_entry)
        members = retry_call(add_member, REQUEST_ERRORS, ADD_TIMEOUT_S, interval_s=0.5)["members"]
    initial_cluster = format_initial_cluster(members, name, peer_url)
    ENVIRONMENT.write_text(f"ETCD_INITIAL_CLUSTER_STATE=existing\nETCD_INITIAL_CLUSTER={initial_cluster}\n")


def main(folder: str, name: str, peer_url: str, *client_urls: str) -> None:
    """Quarantine damaged data and join the cluster, where necessary."""
    data_dir = Path(folder)
    ENVIRONMENT.unlink(missing_ok=True)
    if not client_urls:
        return
    cluster = Cluster(client_urls)
    if (data_dir / "member").is_dir():
        quarantine_if_damaged(cluster, data_dir)
    if not has_wal(data_dir):
        join_cluster(cluster, name, peer_url)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (*REQUEST_ERRORS, quarantine.NoSpaceError) as error:
        sys.exit(f"{type(error).__name__}: {error}")
