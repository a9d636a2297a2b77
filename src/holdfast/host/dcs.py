"""A client for the JSON gateway of the dcs.

Each program chooses its own timeout and number of attempts: an expiring lease cannot wait, but a restore can.
"""

import http.client
import ssl
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable
from contextlib import closing
from typing import Any

from holdfast.host.peers import TROUBLE, ask, connect

Data = dict[str, Any]


class DcsError(Exception):
    """No member of the dcs answered; the message gives the reasons."""


def ask_once(endpoint: str, path: str, body: Data, context: ssl.SSLContext, timeout_s: float) -> Any:
    """Send one request to one member over a new connection. Raises one of `TROUBLE`."""
    with closing(connect(endpoint, context, timeout_s)) as connection:
        return ask(connection, "POST", path, body)


class Gateway:
    """A client that tries the dcs members in turn, moving one that fails to the end of the list. Not thread-safe.

    ``endpoints`` are host:port, nearest first. ``path`` is the gateway's URL prefix. ``context`` is called for each
    connection, so it can reload certificates. With ``stays``, the connection is kept open between requests.
    """

    def __init__(
        self,
        endpoints: Iterable[str],
        path: str,
        context: Callable[[], ssl.SSLContext],
        *,
        timeout_s: float,
        stays: bool = False,
    ) -> None:
        self.endpoints, self.path, self.context = list(endpoints), path, context
        self.timeout_s, self.stays = timeout_s, stays
        self._connection: http.client.HTTPSConnection | None = None

    def post(self, path: str, body: Data, tries: int = 0) -> Data:
        """Return the first response from up to ``tries`` attempts (0: one for each member). Raises DcsError."""
        errors: dict[str, str] = {}
        for _ in range(tries or len(self.endpoints)):
            try:
                return self._post(path, body)
            except TROUBLE as error:
                errors[self.endpoints[0]] = str(error) or repr(error)
                self.leave()
        reasons = "; ".join(f"{endpoint}: {reason}" for endpoint, reason in sorted(errors.items()))
        raise DcsError(f"the dcs does not answer: {reasons}")

    def leave(self) -> None:
        """Close the connection and move the current member to the end of the list."""
        self._hang_up()
        self.endpoints.append(self.endpoints.pop(0))

    def _post(self, path: str, body: Data) -> Data:
        if self._connection is None:
            self._connection = connect(self.endpoints[0], self.context(), self.timeout_s)
        response = ask(self._connection, "POST", self.path + path, body)
        if not self.stays:
            self._hang_up()
        if not isinstance(response, dict):
            raise ValueError("the response is not a JSON object")
        return response

    def _hang_up(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = None


def encoded(text: str) -> str:
    """Encode a key or value as base64 for the gateway."""
    return b64encode(text.encode()).decode()


def decoded(text: str) -> str:
    """Decode a base64 key or value from the gateway."""
    return b64decode(text).decode()
