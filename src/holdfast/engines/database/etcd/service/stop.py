"""etcd-stop OWN_URL OTHER_URL…: transfer the leadership before a member stops.

If the leader stops without a transfer, the other members need a second or two to elect a new one.
"""

import sys
from collections.abc import Sequence

from holdfast.host.dcs import REQUEST_ERRORS, SendRequest, move_leader, read_id_if_leader

from .client import create_client


def transfer_leadership(local_url: str, other_urls: Sequence[str], send_request: SendRequest) -> str:
    """Transfer the leadership if this member has it, and describe the outcome. Raises one of `REQUEST_ERRORS`."""
    leader_id = read_id_if_leader(send_request, local_url)
    if not leader_id:
        return "another member leads"
    if url := move_leader(send_request, local_url, leader_id, other_urls):
        return f"leadership was transferred to {url}"
    return "no other member can take over: an election will follow"


if __name__ == "__main__":
    try:
        print(transfer_leadership(sys.argv[1], sys.argv[2:], create_client(timeout_s=1.0)))
    except REQUEST_ERRORS as error:
        sys.exit(f"cannot transfer the leadership: {type(error).__name__}: {error}")
