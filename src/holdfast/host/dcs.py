"""The client of the dcs.

The dcs is spoken to through its JSON gateway. How long an answer may take, and how often members are asked, is each
program's own affair: a lease that runs out cannot wait, a restore can.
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
    """No member of the dcs gave an answer; the message says why."""


def ask_once(endpoint: str, path: str, body: Data, context: ssl.SSLContext, timeout_s: float) -> Any:
    """Ask one member by a connection of its own. Raises what `TROUBLE` holds."""
    with closing(connect(endpoint, context, timeout_s)) as connection:
        return ask(connection, "POST", path, body)


class Gateway:
    """The members of a dcs, asked in turn: one that gave no answer is asked last from then on. For one thread.

    ``endpoints``: host:port, the nearest first. ``path``: where the gateway begins. ``context``: called for each
    connection, so that it may read certificates again. ``stays``: a connection is kept for the next question.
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
        """Return what a member answers, the first that does of so many (0: of all). Raises DcsError."""
        said: dict[str, str] = {}
        for _ in range(tries or len(self.endpoints)):
            try:
                return self._post(path, body)
            except TROUBLE as error:
                said[self.endpoints[0]] = str(error) or repr(error)
                self.leave()
        why = "; ".join(f"{endpoint}: {each}" for endpoint, each in sorted(said.items()))
        raise DcsError(f"the dcs does not answer: {why}")

    def leave(self) -> None:
        """Begin with the next member from now on."""
        self._hang_up()
        self.endpoints.append(self.endpoints.pop(0))

    def _post(self, path: str, body: Data) -> Data:
        if self._connection is None:
            self._connection = connect(self.endpoints[0], self.context(), self.timeout_s)
        found = ask(self._connection, "POST", self.path + path, body)
        if not self.stays:
            self._hang_up()
        if not isinstance(found, dict):
            raise ValueError("no object")
        return found

    def _hang_up(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = None


def encoded(text: str) -> str:
    """Return a key or a value as the gateway has it."""
    return b64encode(text.encode()).decode()


def decoded(text: str) -> str:
    """Return what stands in a key or a value of the gateway."""
    return b64decode(text).decode()
