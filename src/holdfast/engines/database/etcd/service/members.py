"""Change etcd's member list. Both commands are idempotent.

etcd-members promote OWN_URL OTHER_URL…   after a start: make a learner a voter as soon as it has caught up
etcd-members remove OWN_URL PEER_URL      remove the member with that peer URL
"""

import sys
from base64 import b64encode
from itertools import cycle

from holdfast.host.dcs import REQUEST_ERRORS, STATUS_PATH, SendRequest
from holdfast.host.waiting import retry_call

from .client import create_client

# etcd refuses changes until all members have been connected for 5 s, and does not promote a learner that is behind.
CHANGE_TIMEOUT_S, RETRY_S = 60.0, 0.5
UNUSED_KEY = b64encode(b"/holdfast/unused").decode()


def promote(send_request: SendRequest, local_url: str, voter_url: str) -> None:
    """Have a voting member promote the local member if it is a learner. Raises one of `REQUEST_ERRORS`."""
    status = send_request(local_url, STATUS_PATH, {})
    if status.get("isLearner"):
        send_request(voter_url, "/cluster/member/promote", {"ID": status["header"]["member_id"]})
        print("this member has caught up, and votes from now on")


def remove(send_request: SendRequest, local_url: str, peer_url: str) -> None:
    """Remove the member with this peer URL, if there is one. Raises one of `REQUEST_ERRORS`."""
    for member in send_request(local_url, "/cluster/member/list", {"linearizable": True})["members"]:
        if peer_url in member["peerURLs"]:
            send_request(local_url, "/cluster/member/remove", {"ID": member["ID"]})
    # etcd records on disk that the removal is committed only with its next write. A last member that restarted before
    # would wait for the removed one's vote for ever. Deleting a key that does not exist is such a write.
    send_request(local_url, "/kv/deleterange", {"key": UNUSED_KEY})


def main(verb: str, local_url: str, *urls: str) -> None:
    """Retry the change with each URL in turn until it succeeds or times out."""
    send_request = create_client()
    change_member = {"promote": promote, "remove": remove}[verb]
    if not urls:
        return
    url_cycle = cycle(urls)
    try:
        retry_call(
            lambda: change_member(send_request, local_url, next(url_cycle)), REQUEST_ERRORS, CHANGE_TIMEOUT_S, RETRY_S
        )
    except REQUEST_ERRORS as error:
        sys.exit(f"cannot {verb} the member: {type(error).__name__}: {error}")


if __name__ == "__main__":
    main(*sys.argv[1:])
