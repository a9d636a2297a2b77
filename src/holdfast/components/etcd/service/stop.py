#!/usr/bin/python3 -Es
"""etcd-stop OWN_URL OTHER_URL…: transfer the leadership before a member stops.

Otherwise the stop costs an election of a second or two, as it does when no other member can take over.
"""

import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from holdfast.host import peers
from holdfast.host.dcs import ask_once

TLS = "/etc/etcd/tls"
STATUS, TRANSFER = "/v3/maintenance/status", "/v3/maintenance/transfer-leadership"
REQUEST_TIMEOUT_S = 1.0
Ask = Callable[[str, str, dict[str, Any]], Any]
# What a member says that is not there, or not well.
TROUBLE = (*peers.TROUBLE, KeyError)


def successor(leader: str, others: Sequence[str], ask: Ask) -> tuple[str, str] | None:
    """Return the address and number of the first of the others that follows this leader and may vote, or None."""
    for url in others:
        try:
            found = ask(url, STATUS, {})
            follows = found["leader"] == leader and not found.get("isLearner")
            number = str(found["header"]["member_id"])
        except TROUBLE:
            continue
        if follows:
            return url, number
    return None


def transfer_leadership(own: str, others: Sequence[str], ask: Ask) -> str:
    """Transfer the leadership if this member has it; return what came of it. Raises what `TROUBLE` holds."""
    status = ask(own, STATUS, {})
    if status["leader"] != status["header"]["member_id"]:
        return "another member leads"
    chosen = successor(str(status["leader"]), others, ask)
    if chosen is None:
        return "no other member can lead: they elect one when they can"
    ask(own, TRANSFER, {"targetID": chosen[1]})
    return f"leadership was transferred to {chosen[0]}"


if __name__ == "__main__":
    try:
        asking = partial(ask_once, context=peers.credentials(TLS), timeout_s=REQUEST_TIMEOUT_S)
        print(transfer_leadership(sys.argv[1], sys.argv[2:], asking))
    except TROUBLE as error:
        sys.exit(f"cannot transfer the leadership: {type(error).__name__}: {error}")
