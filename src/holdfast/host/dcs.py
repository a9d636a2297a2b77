"""A client for the JSON gateway of the dcs.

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


class DcsError(Exception):
    """No member of the dcs answered; the message gives the reasons."""


def post_once(endpoint: str, path: str, body: JsonObject, context: ssl.SSLContext, timeout_s: float) -> Any:
    """Send one request to one member over a new connection. Raises one of `PEER_ERRORS`."""
    with closing(connect(endpoint, context, timeout_s)) as connection:
        return request_json(connection, "POST", path, body)


class DcsGateway:
    """A client that tries the dcs members in turn, moving one that fails to the end of the list. Not thread-safe.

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
