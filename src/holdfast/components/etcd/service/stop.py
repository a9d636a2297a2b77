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


def transfer_leadership(local_url: str, other_urls: Sequence[str], send_request: SendRequest) -> str:
    """Transfer the leadership if this member has it, and describe the outcome. Raises one of `REQUEST_ERRORS`."""
    status = send_request(local_url, STATUS_PATH, {})
    if status["leader"] != status["header"]["member_id"]:
        return "another member leads"
    for url in other_urls:
        try:
            other_status = send_request(url, STATUS_PATH, {})
            is_voting_follower = other_status["leader"] == status["leader"] and not other_status.get("isLearner")
            member_id = str(other_status["header"]["member_id"])
        except REQUEST_ERRORS:
            continue
        if is_voting_follower:
            send_request(local_url, TRANSFER_PATH, {"targetID": member_id})
            return f"leadership was transferred to {url}"
    return "no other member can take over: an election will follow"


if __name__ == "__main__":
    try:
        send_request = partial(post_once, context=peers.client_tls_context(TLS), timeout_s=REQUEST_TIMEOUT_S)
        print(transfer_leadership(sys.argv[1], sys.argv[2:], send_request))
    except REQUEST_ERRORS as error:
        sys.exit(f"cannot transfer the leadership: {type(error).__name__}: {error}")
