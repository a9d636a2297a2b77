#!/usr/bin/python3 -Es
"""Take a host out of service that an operator has given up: lockout check|answer|notify

Two such hosts have a quorum of their own, so no engine would stop them. Hosts exchange the tokens of all lost hosts,
and one that receives its own token locks itself out. Nobody else knows that token until the operator publishes it.

A host whose disk is from the time when it was the only server would also start by itself, and take the floating
address. It finds that address in use, and stays out of service.

check    at boot, before the engines: ask the other hosts and the floating address
answer   one exchange on standard input, started by a socket unit
notify   tell the lost hosts, in case they return without a boot; ends when all have been told
"""

import socket
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from pathlib import Path

from holdfast.host import commands, files, peers, records
from holdfast.host.ledger import read_ledger
from holdfast.host.waiting import FOREVER, polls

SETTINGS, RULES = Path("/etc/holdfast/lockout.json"), "/etc/holdfast/lockout.nft"
MARKER = Path("/var/lib/holdfast/lockout/locked-out")
# A dead peer delays a boot by the first. A living one may need the second to start Python.
CONNECT_TIMEOUT_S, ANSWER_TIMEOUT_S = 2.0, 10.0


@dataclass(frozen=True, slots=True)
class LockoutSettings:
    """``token``: this host's secret. ``revoked``: the tokens of lost hosts. ``peers``: the addresses to ask.

    ``notify_until``: by address of a lost host, the Unix time until which it is called. ``member``: whose units stay.
    ``vip_if_alone``: the floating address, if this is the cluster's only host. ``grown_token``: a secret of all
    hosts, which only those of a cluster with several hosts tell their peers.
    """

    member: str
    port: int
    token: str
    revoked: list[str]
    peers: list[str]
    notify_until: dict[str, float]
    vip_if_alone: str = ""
    grown_token: str = ""


def swap_tokens(settings: LockoutSettings, link: socket.socket) -> list[str]:
    """Send the published tokens to a peer, and return those that it sends. Raises one of `peers.TROUBLE`."""
    peers.send(link, [*settings.revoked, settings.grown_token] if settings.peers else settings.revoked)
    return next(peers.receive(list[str], link, ANSWER_TIMEOUT_S))


def exchange(settings: LockoutSettings, link: socket.socket) -> bool:
    """Swap revoked tokens with a peer; return whether this host's is among them. Raises one of `peers.TROUBLE`."""
    tokens = swap_tokens(settings, link)
    # By digest, so that the time of the comparison says nothing about the secret.
    return sha256(settings.token.encode()).digest() in {sha256(token.encode()).digest() for token in tokens}


def call(settings: LockoutSettings, address: str) -> bool:
    """Connect to a host, and `exchange`."""
    with socket.create_connection((address, settings.port), CONNECT_TIMEOUT_S) as link:
        return exchange(settings, link)


def has_successor(settings: LockoutSettings) -> bool:
    """Tell whether another host serves at the floating address that this one takes for its own."""
    address = settings.vip_if_alone
    if not address:
        return False
    try:
        with socket.create_connection((address, settings.port), CONNECT_TIMEOUT_S) as link:
            is_other_host = link.getsockname()[0] != address
            # A lost host lacks some of the tokens. It is no successor, and locks itself out on hearing them.
            return is_other_host and set(swap_tokens(settings, link)) >= {settings.grown_token, *settings.revoked}
    except peers.TROUBLE:
        return False


def lock_out(settings: LockoutSettings, reason: str) -> None:
    """Block all traffic but SSH, and stop and disable the cluster's units. No data is touched."""
    print(f"{reason}: it stays out of service until it is reinstalled", flush=True)
    units = [name for name, unit in read_ledger()["units"].items() if unit["member"] != settings.member]
    # Each step is tried whatever became of the others, and those that need no disk space come first.
    commands.run(("/usr/sbin/nft", "--file", RULES), ANSWER_TIMEOUT_S, stderr=None)
    # At boot this cancels their pending starts.
    commands.systemctl("stop", "--no-block", "--", *units)
    commands.systemctl("disable", "--no-reload", "--", *units)
    files.replace(MARKER, "")


def notify(settings: LockoutSettings) -> None:
    """Call each lost host until it has answered, or its time is over."""
    waiting = settings.notify_until
    for _ in polls(FOREVER, 0.5):
        waiting = {address: until for address, until in waiting.items() if until > time.time()}
        if not waiting:
            return
        for address in peers.ask_all(waiting, partial(call, settings))[0]:
            print(f"{address} has been told that it was given up", flush=True)
            del waiting[address]


def main(verb: str) -> None:
    """Run a verb."""
    settings, is_lost = records.read(LockoutSettings, SETTINGS), False
    if verb == "notify":
        notify(settings)
    elif verb == "check":
        # Silence proves nothing: two hosts must be able to start while the third is dead.
        is_lost = MARKER.exists() or any(peers.ask_all(settings.peers, partial(call, settings))[0].values())
    else:
        with suppress(*peers.TROUBLE):
            is_lost = exchange(settings, socket.fromfd(sys.stdin.fileno(), socket.AF_INET, socket.SOCK_STREAM))
    if is_lost:
        lock_out(settings, "this host was given up")
    elif verb == "check" and has_successor(settings):
        lock_out(settings, "this host is a snapshot from the time when the cluster had no other")


if __name__ == "__main__":
    main(*sys.argv[1:])
