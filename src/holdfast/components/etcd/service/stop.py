"""etcd-stop OWN_URL OTHER_URL…: transfer the leadership before a member stops.

If the leader stops without a transfer, the other members need a second or two to elect a new one.
"""

import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from holdfast.host import peers
from holdfast.host.dcs import post_once

TLS = "/etc/etcd/tls"
STATUS_PATH, TRANSFER_PATH = "/v3/maintenance/status", "/v3/maintenance/transfer-leadership"
REQUEST_TIMEOUT_S = 1.0
SendRequest = Callable[[str, str, dict[str, Any]], Any]
# Raised by a request to a member that is unreachable or unhealthy.
REQUEST_ERRORS = (*peers.PEER_ERRORS, KeyError)


def find_successor(leader_id: str, other_urls: Sequence[str], send_request: SendRequest) -> tuple[str, str] | None:
    """Return the URL and ID of the first voting member that follows this leader, or None."""
    for url in other_urls:
        try:
            status = send_request(url, STATUS_PATH, {})
            is_follower = status["leader"] == leader_id and not status.get("isLearner")
            member_id = str(status["header"]["member_id"])
        except REQUEST_ERRORS:
            continue
        if is_follower:
            return url, member_id
    return None


def transfer_leadership(local_url: str, other_urls: Sequence[str], send_request: SendRequest) -> str:
    """Transfer the leadership if this member has it, and describe the outcome. Raises one of `REQUEST_ERRORS`."""
    status = send_request(local_url, STATUS_PATH, {})
    if status["leader"] != status["header"]["member_id"]:
        return "another member leads"
    successor = find_successor(str(status["leader"]), other_urls, send_request)
    if successor is None:
        return "no other member can take over: an election will follow"
    successor_url, successor_id = successor
    send_request(local_url, TRANSFER_PATH, {"targetID": successor_id})
    return f"leadership was transferred to {successor_url}"


if __name__ == "__main__":
    try:
        send_request = partial(post_once, context=peers.client_tls_context(TLS), timeout_s=REQUEST_TIMEOUT_S)
        print(transfer_leadership(sys.argv[1], sys.argv[2:], send_request))
    except REQUEST_ERRORS as error:
        sys.exit(f"cannot transfer the leadership: {type(error).__name__}: {error}")
