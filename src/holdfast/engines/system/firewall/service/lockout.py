"""Take a host out of service after an operator has declared it lost: lockout check|answer|notify

If two lost hosts return together, they form a quorum of their own, and no engine stops them. Therefore every host has
a secret token. When the operator declares a host lost, its token is revoked and sent to the remaining hosts. Hosts
exchange the revoked tokens, and a host that receives its own token locks itself out.

A host may also boot from an old snapshot, taken when it was the cluster's only server. It would then start without
the other hosts and take the floating address. So the host of a single-host cluster first connects to that
address, and locks itself out if another host of the cluster answers.

check    at boot, before the engines: query the other hosts and the floating address
answer   exchange tokens with the host on standard input; started by a socket unit
notify   contact the lost hosts, in case they return without a reboot; exits when all have been notified
"""

import socket
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from pathlib import Path

from holdfast.common.stored_keys import stored_keys
from holdfast.host import commands, files, peers, records
from holdfast.host.ledger import read_ledger
from holdfast.host.waiting import FOREVER, polls

SETTINGS, RULES = Path("/etc/holdfast/lockout.json"), "/etc/holdfast/lockout.nft"
MARKER = Path("/var/lib/holdfast/lockout/locked-out")
# The connect timeout is short, because a dead peer delays a boot by that time. The answer timeout is longer, because
# a live peer has to start Python before it can answer.
CONNECT_TIMEOUT_S, ANSWER_TIMEOUT_S = 2.0, 10.0


@stored_keys(revoked_tokens="revoked", multi_host_token="grown_token")  # noqa: S106 (a JSON key)
@dataclass(frozen=True, slots=True)
class LockoutSettings:
    """The lockout settings of one host.

    - ``member``: the name of this host's firewall, such as ``firewall@a``. Its units keep running during a lockout.
    - ``token``: this host's secret token.
    - ``revoked_tokens``: the tokens of lost hosts.
    - ``peers``: the addresses to query at boot.
    - ``notify_until``: the Unix time until which each lost host is contacted, by address.
    - ``vip_if_alone``: the floating address, if this is the cluster's only host.
    - ``multi_host_token``: a secret that all hosts have, but send only if their cluster has several hosts. It proves
      to an old snapshot of a single host that the cluster has grown since.
    """

    member: str
    port: int
    token: str
    revoked_tokens: list[str]
    peers: list[str]
    notify_until: dict[str, float]
    vip_if_alone: str = ""
    multi_host_token: str = ""


def exchange_tokens(settings: LockoutSettings, connection: socket.socket) -> list[str]:
    """Send the revoked tokens to a peer, and return those that it sends. Raises one of `peers.PEER_ERRORS`."""
    proof_of_growth = [settings.multi_host_token] if settings.peers else []
    peers.send(connection, [*settings.revoked_tokens, *proof_of_growth])
    return next(peers.receive(list[str], connection, ANSWER_TIMEOUT_S))


def check_revoked(settings: LockoutSettings, connection: socket.socket) -> bool:
    """Exchange tokens with a peer; return whether this host's token is revoked. Raises `peers.PEER_ERRORS`."""
    tokens = exchange_tokens(settings, connection)
    # Compare digests, so that the timing reveals nothing about the secret.
    return sha256(settings.token.encode()).digest() in {sha256(token.encode()).digest() for token in tokens}


def contact_host(settings: LockoutSettings, address: str) -> bool:
    """Exchange tokens with the host at an address, and return whether this host's token is revoked."""
    with socket.create_connection((address, settings.port), CONNECT_TIMEOUT_S) as connection:
        return check_revoked(settings, connection)


def is_revoked_by_any_peer(settings: LockoutSettings) -> bool:
    """Return whether any reachable peer reports this host's token as revoked."""
    # Unreachable peers are ignored, because two hosts must be able to start while the third is dead.
    answers, _ = peers.query_peers(settings.peers, partial(contact_host, settings))
    return any(answers.values())


def has_successor(settings: LockoutSettings) -> bool:
    """Return whether another host serves the floating address, although this host is configured to be alone."""
    address = settings.vip_if_alone
    if not address:
        return False
    try:
        with socket.create_connection((address, settings.port), CONNECT_TIMEOUT_S) as connection:
            is_other_host = connection.getsockname()[0] != address
            # A lost host may answer at the address too. It is not a successor, and is recognised because it lacks
            # some of the revoked tokens. It locks itself out when it receives them in this exchange.
            expected_tokens = {settings.multi_host_token, *settings.revoked_tokens}
            return is_other_host and set(exchange_tokens(settings, connection)) >= expected_tokens
    except peers.PEER_ERRORS:
        return False


def lock_out(settings: LockoutSettings, reason: str) -> None:
    """Block all traffic but SSH, and stop and disable the cluster's units. No data is touched."""
    print(f"{reason}: it stays out of service until it is reinstalled", flush=True)
    units = [name for name, unit in read_ledger()["units"].items() if unit["member"] != settings.member]
    # Each step runs even if an earlier one failed, and those that need no disk space come first.
    commands.run(("/usr/sbin/nft", "--file", RULES), ANSWER_TIMEOUT_S, stderr=None)
    # At boot the units are not running yet, and stopping them cancels their pending starts.
    commands.systemctl("stop", "--no-block", "--", *units)
    commands.systemctl("disable", "--no-reload", "--", *units)
    files.replace(MARKER, "")


def notify(settings: LockoutSettings) -> None:
    """Contact each lost host until it answers or its deadline passes."""
    deadlines = settings.notify_until
    for _ in polls(FOREVER, 0.5):
        deadlines = {address: deadline for address, deadline in deadlines.items() if deadline > time.time()}
        if not deadlines:
            return
        answers, _ = peers.query_peers(deadlines, partial(contact_host, settings))
        for address in answers:
            print(f"{address} has been told that it was given up as lost", flush=True)
            del deadlines[address]


def main(verb: str) -> None:
    """Run the subcommand ``verb``."""
    settings = records.read(LockoutSettings, SETTINGS)
    is_lost = False
    if verb == "notify":
        notify(settings)
    elif verb == "check":
        is_lost = MARKER.exists() or is_revoked_by_any_peer(settings)
    else:
        with suppress(*peers.PEER_ERRORS):
            is_lost = check_revoked(settings, socket.fromfd(sys.stdin.fileno(), socket.AF_INET, socket.SOCK_STREAM))
    if is_lost:
        lock_out(settings, "this host was given up as lost")
    elif verb == "check" and has_successor(settings):
        lock_out(settings, "this host is a snapshot from when it was the cluster's only host")


if __name__ == "__main__":
    main(*sys.argv[1:])
