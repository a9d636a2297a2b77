"""This host's own database: what the threads know of it, and its manager's API."""

import http.client
import ssl
from collections.abc import Callable, Mapping
from contextlib import closing
from typing import Any

from holdfast.host.peers import ask, connect

from .settings import Settings
from .values import DatabaseRole

Say = Callable[[str], None]
Line = http.client.HTTPConnection
API_S = 2.0


class Local:
    """What the threads about this host's own database share. ``pid``: its process, 0 while none is known to run.

    ``unanswered``: by question that it leaves unanswered, since when (seconds of the epoch) and why it is left alone.
    """

    def __init__(self, settings: Settings, contexts: Mapping[str, ssl.SSLContext], say: Say) -> None:
        self.settings, self.contexts, self.say = settings, contexts, say
        self.role = DatabaseRole()
        self.pid = 0
        self.unanswered: dict[str, tuple[float, str]] = {}
        self.deaths = self.kills = self.moves = self.turns = 0

    def line(self) -> Line:
        """Return a connection to the database's API of this host; it is not open yet."""
        url = f"https://{self.settings.hosts[self.settings.name]}:{self.settings.database.api_port}"
        return connect(url, self.contexts["database"], API_S)

    def api(self, method: str, path: str, body: dict[str, Any] | None = None) -> Any:
        """Ask the database's API of this host. Raises one of `peers.TROUBLE`."""
        with closing(self.line()) as line:
            return ask(line, method, path, body)
