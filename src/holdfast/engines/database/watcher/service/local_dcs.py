"""Two tasks that concern this host's member of the dcs (the etcd cluster). Both shorten a database failover.

`keep_dcs_leader_away` moves the dcs leader away from the host of the database's leader.

`keep_manager_local` keeps the database's manager (Patroni) connected to the local dcs member. When that member times
out, as during a dcs election, the manager switches to a remote member and stays there. If the remote member's host
dies later, the manager waits nearly 2 s for a reply, which delays the failover. The manager's API cannot make it
switch back. So the watcher briefly refuses the remote connection, and the manager tries the local member again.
"""

import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from holdfast.host import commands
from holdfast.host.dcs import REQUEST_ERRORS, JsonObject, encode_base64, move_leader, post_once, read_id_if_leader
from holdfast.host.errors import HostError
from holdfast.host.peers import PEER_ERRORS

from .fencing import load_rules, removal_rules
from .hangs import ROLE_MAX_AGE_S
from .local import API_TIMEOUT_S, LocalDatabase
from .settings import COMMAND_TIMEOUT_S, WatcherSettings, table_name

TABLE = table_name("local_dcs")
# Lists the established TCP connections, one per line, each with its user and the time since it last sent data.
SS_COMMAND = ("ss", "-4HtnieO", "state", "established")
# The manager sends a request once a second. A connection that has sent nothing for this long is no longer in use.
RECENT_MS = 1800
# The manager is redirected only if it uses a remote member in several consecutive checks, because a brief switch may
# correct itself. A check costs 20 ms, as the kernel scans its whole connection table. So checks are rare, unless the
# last one found a remote connection.
CHECK_EVERY_S, RECHECK_S, CONSECUTIVE_CHECKS = 10.0, 2.0, 2
# How long the manager's connections are refused. This time must exceed the interval between the manager's requests.
# The kernel ends the refusal even if this service dies.
REFUSED_S = 2
# The local member is healthy if it completes a quorum read within this time.
HEALTH_TIMEOUT_S = 0.5
# The pause after a redirection that did not bring the manager back to the local member.
BACKOFF_S = 30.0
# How often to check whether this host has both the dcs leader and the database leader. The dcs leader is moved only
# after several consecutive checks, to let a failover settle first.
LEADER_CHECK_EVERY_S = 4.0
PAUSE_AFTER_MOVE_S = 60.0


def keep_manager_local(local: LocalDatabase) -> None:
    """Force the manager back to the local dcs member when it uses a remote one. Runs forever in its own thread."""
    local_endpoint, remote_members = local.settings.dcs.local_endpoint, _remote_members(local.settings)
    consecutive_count = 0
    while local_endpoint and remote_members:
        time.sleep(RECHECK_S if consecutive_count else CHECK_EVERY_S)
        used_members = find_members_in_use(_database_uid(local), remote_members)
        consecutive_count = consecutive_count + 1 if used_members and _has_leader(local) else 0
        if consecutive_count >= CONSECUTIVE_CHECKS and _is_member_healthy(local, local_endpoint):
            consecutive_count = 0
            force_manager_local(local, used_members)
            if find_members_in_use(_database_uid(local), remote_members):
                time.sleep(BACKOFF_S)


def _remote_members(settings: WatcherSettings) -> frozenset[tuple[str, int]]:
    urls = map(urlsplit, settings.dcs.remote_endpoints)
    return frozenset((url.hostname or "", url.port or 0) for url in urls)


def _database_uid(local: LocalDatabase) -> int:
    """Return the uid of the database and its manager, or -1 while there is no data directory."""
    try:
        return Path(local.settings.database.pid_file).parent.stat().st_uid
    except OSError:
        return -1


def _has_leader(local: LocalDatabase) -> bool:
    """Return whether the database recently had a leader. The manager must not be redirected during an election."""
    role = local.role
    return bool(role.leader) and time.monotonic() - role.observed_at <= ROLE_MAX_AGE_S


def find_members_in_use(uid: int, remote_members: frozenset[tuple[str, int]]) -> frozenset[tuple[str, int]]:
    """Return the remote dcs members to which a process of the user ``uid`` has just sent data."""
    return remote_members & parse_recent_destinations(commands.run(SS_COMMAND, COMMAND_TIMEOUT_S).stdout, uid)


def parse_recent_destinations(sockets: str, uid: int) -> frozenset[tuple[str, int]]:
    """Return the addresses and ports to which a user recently sent data, from the one-line output of ss."""
    destinations = set()
    for line in sockets.splitlines():
        fields = line.split()
        last_sent_ms = next((field.removeprefix("lastsnd:") for field in fields if field.startswith("lastsnd:")), "0")
        if f"uid:{uid}" in fields and int(last_sent_ms) < RECENT_MS:
            peer_endpoint = fields[3]
            address, _, port = peer_endpoint.rpartition(":")
            destinations.add((address, int(port)))
    return frozenset(destinations)


def _is_member_healthy(local: LocalDatabase, local_endpoint: str) -> bool:
    key = encode_base64(f"{local.settings.database.prefix}leader")
    try:
        # By default a read needs a quorum, so its success proves that the member reaches the others.
        return bool(ask_dcs(local, local_endpoint, "/kv/range", {"key": key}, HEALTH_TIMEOUT_S).get("kvs"))
    except (*PEER_ERRORS, AttributeError):
        return False


def force_manager_local(local: LocalDatabase, used_members: frozenset[tuple[str, int]]) -> None:
    """Briefly refuse the manager's connections to ``used_members``, so that it switches to the local member."""
    local.manager_redirects += 1
    hosts = ", ".join(sorted(address for address, _ in used_members))
    local.log(f"the database's manager uses the dcs on {hosts}, though the local member is healthy: redirecting it")
    try:
        load_rules(reject_rules(used_members, _database_uid(local)))
        time.sleep(REFUSED_S)
        load_rules(removal_rules(TABLE))
    except HostError as error:
        local.log(f"the database's manager could not be redirected: {error}")


def reject_rules(used_members: frozenset[tuple[str, int]], uid: int) -> str:
    """Return the nft script that briefly refuses a user's connections to ``used_members``."""
    comment = 'comment "holdfast-watch: ask this host\'s own member"'
    members = ", ".join(f"{address} . {port} timeout {REFUSED_S}s" for address, port in sorted(used_members))
    return (
        f"{removal_rules(TABLE)}table inet {TABLE} {{\n"
        f" set far {{ type ipv4_addr . inet_service; flags timeout; elements = {{ {members} }}\n }}\n"
        f" chain output {{ type filter hook output priority -10; policy accept;\n"
        f"  meta skuid {uid} meta l4proto tcp ip daddr . tcp dport @far counter reject with tcp reset {comment}\n"
        f" }}\n}}\n"
    )


def keep_dcs_leader_away(local: LocalDatabase) -> None:
    """Keep the dcs leader off the database leader's host. Runs forever in its own thread.

    If one host had both leaders and failed, the dcs would have to elect its own leader before a failover could begin.
    """
    dcs, send_request = local.settings.dcs, partial(ask_dcs, local)
    consecutive_count = 0
    while dcs.local_endpoint:
        time.sleep(LEADER_CHECK_EVERY_S)
        # Ignore errors: the main loop already reports dcs failures, and the next attempt follows soon.
        with suppress(*REQUEST_ERRORS):
            leader_id = read_id_if_leader(send_request, dcs.local_endpoint) if local.role.is_leader else ""
            consecutive_count = consecutive_count + 1 if leader_id else 0
            if consecutive_count < CONSECUTIVE_CHECKS:
                continue
            if endpoint := move_leader(send_request, dcs.local_endpoint, leader_id, dcs.remote_endpoints):
                local.dcs_leader_moves += 1
                local.log(f"moved the dcs leader to {endpoint}, because this host leads the database")
                consecutive_count = 0
                time.sleep(PAUSE_AFTER_MOVE_S)


def ask_dcs(
    local: LocalDatabase, endpoint: str, path: str, body: JsonObject, timeout_s: float = API_TIMEOUT_S
) -> Any:
    """Send a request to one dcs member. Raises one of `PEER_ERRORS`."""
    return post_once(endpoint, local.settings.dcs.gateway + path, body, local.contexts["store"], timeout_s)
