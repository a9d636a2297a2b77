#!/usr/bin/python3 -Es
"""Changes of the member list. Both do nothing when it is right already.

etcd-members promote OWN_URL OTHER_URL…   after a start: a learner gets its vote as soon as it has caught up
etcd-members remove OWN_URL PEER_URL      the member with that address no longer counts
"""

import sys
from collections.abc import Callable
from functools import partial
from itertools import cycle
from typing import Any

from holdfast.host import peers
from holdfast.host.dcs import ask_once
from holdfast.host.waiting import retried

TLS = "/etc/etcd/tls"
REQUEST_TIMEOUT_S = 3.0
# The engine refuses a change until all members have been connected for 5 s, and a learner that is behind.
CHANGE_TIMEOUT_S, RETRY_S = 60.0, 0.5
TROUBLE = (*peers.TROUBLE, KeyError)
Ask = Callable[[str, str, dict[str, Any]], Any]


def promote(ask: Ask, own: str, voter: str) -> None:
    """Have a voter promote this member if it is a learner. Raises what `TROUBLE` holds."""
    status = ask(own, "/v3/maintenance/status", {})
    if status.get("isLearner"):
        ask(voter, "/v3/cluster/member/promote", {"ID": status["header"]["member_id"]})
        print("this member has caught up, and votes from now on")


def remove(ask: Ask, own: str, peer_url: str) -> None:
    """Remove a member if there is one at that address. Raises what `TROUBLE` holds."""
    for member in ask(own, "/v3/cluster/member/list", {"linearizable": True})["members"]:
        if peer_url in member["peerURLs"]:
            ask(own, "/v3/cluster/member/remove", {"ID": member["ID"]})


def main(verb: str, own: str, *urls: str) -> None:
    """Try with one address after the other until it works, or the time is up."""
    ask = partial(ask_once, context=peers.credentials(TLS), timeout_s=REQUEST_TIMEOUT_S)
    change, turns = {"promote": promote, "remove": remove}[verb], cycle(urls)
    try:
        if urls:
            retried(lambda: change(ask, own, next(turns)), TROUBLE, CHANGE_TIMEOUT_S, RETRY_S)
    except TROUBLE as error:
        sys.exit(f"cannot {verb} the member: {type(error).__name__}: {error}")


if __name__ == "__main__":
    main(*sys.argv[1:])
