"""A client for the JSON gateway of the dcs (the distributed configuration store, etcd).

Each program that uses this client chooses its own timeout and number of attempts. The renewal of a lease, for
example, must give up quickly, whereas a restore can afford to wait.
"""

import http.client
import ssl
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable
from contextlib import closing
from typing import Any

from holdfast.host.peers import PEER_ERRORS, connect, request_json

JsonObject = dict[str, Any]
# Sends a request to one member and returns the response. Its arguments are the member's URL, the path and the body.
SendRequest = Callable[[str, str, JsonObject], Any]
# The errors of a request to a member that is unreachable, or whose response lacks a field.
REQUEST_ERRORS = (*PEER_ERRORS, KeyError)
STATUS_PATH, TRANSFER_PATH = "/maintenance/status", "/maintenance/transfer-leadership"


class DcsError(Exception):
    """No member of the dcs answered; the message gives the reasons."""


def post_once(endpoint: str, path: str, body: JsonObject, context: ssl.SSLContext, timeout_s: float) -> Any:
    """Send one request to one member over a new connection. Raises one of `PEER_ERRORS`."""
    with closing(connect(endpoint, context, timeout_s)) as connection:
        return request_json(connection, "POST", path, body)


def read_id_if_leader(send_request: SendRequest, url: str) -> str:
    """Return the ID of the member at ``url`` if it is the leader, otherwise "". Raises one of `REQUEST_ERRORS`."""
    status = send_request(url, STATUS_PATH, {})
    return str(status["leader"]) if status["leader"] == status["header"]["member_id"] else ""


def move_leader(send_request: SendRequest, leader_url: str, leader_id: str, other_urls: Iterable[str]) -> str:
    """Transfer the leadership to the first voting follower among ``other_urls``.

    Returns the new leader's URL, or "" if there is no such follower. Raises one of `REQUEST_ERRORS`.
    """
    for url in other_urls:
        try:
            status = send_request(url, STATUS_PATH, {})
            is_voting_follower = status["leader"] == leader_id and not status.get("isLearner")
            member_id = status["header"]["member_id"]
        except REQUEST_ERRORS:
            continue
        if is_voting_follower:
            send_request(leader_url, TRANSFER_PATH, {"targetID": member_id})
            return url
    return ""


class DcsGateway:
    """A client that tries the dcs members in turn. A member that fails moves to the end of the list. Not thread-safe.

    - ``endpoints``: the members as host:port, the nearest first.
    - ``path``: the gateway's URL prefix.
    - ``context``: a function that returns the TLS context. It is called for each connection, so it can reload
      certificates.
    - ``keep_alive``: keep the connection open between requests.
    """

    def __init__(
        self,
        endpoints: Iterable[str],
        path: str,
        context: Callable[[], ssl.SSLContext],
        *,
        timeout_s: float,
        keep_alive: bool = False,
    ) -> None:
        self.endpoints, self.path, self.context = list(endpoints), path, context
        self.timeout_s, self.keep_alive = timeout_s, keep_alive
        self._connection: http.client.HTTPSConnection | None = None

    def post(self, path: str, body: JsonObject, attempts: int = 0) -> JsonObject:
        """Send a request, and return the first response that a member gives. Raises DcsError.

        ``attempts`` limits the number of attempts; 0 means one for each member.
        """
        errors: dict[str, str] = {}
        for _ in range(attempts or len(self.endpoints)):
            try:
                return self._post(path, body)
            except PEER_ERRORS as error:
                errors[self.endpoints[0]] = str(error) or repr(error)
                self.switch_member()
        reasons = "; ".join(f"{endpoint}: {reason}" for endpoint, reason in sorted(errors.items()))
        raise DcsError(f"the dcs does not answer: {reasons}")

    def switch_member(self) -> None:
        """Close the connection and move the current member to the end of the list."""
        self._close_connection()
        self.endpoints.append(self.endpoints.pop(0))

    def _post(self, path: str, body: JsonObject) -> JsonObject:
        if self._connection is None:
            self._connection = connect(self.endpoints[0], self.context(), self.timeout_s)
        response = request_json(self._connection, "POST", self.path + path, body)
        if not self.keep_alive:
            self._close_connection()
        if not isinstance(response, dict):
            raise ValueError("the response is not a JSON object")
        return response

    def _close_connection(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = None


def encode_base64(text: str) -> str:
    """Encode a key or value as base64 for the gateway."""
    return b64encode(text.encode()).decode()


def decode_base64(text: str) -> str:
    """Decode a base64 key or value from the gateway."""
    return b64decode(text).decode()
