"""The shared state of this host's database, and a client for the API of its manager (Patroni)."""

import http.client
import ssl
from collections.abc import Callable, Mapping
from contextlib import closing
from typing import Any

from holdfast.host.peers import connect, request_json

from .settings import WatcherSettings
from .values import DatabaseRole

LogFunction = Callable[[str], None]
ApiConnection = http.client.HTTPConnection
API_TIMEOUT_S = 2.0


class LocalDatabase:
    """The state of this host's database, shared between threads.

    - ``contexts``: the TLS contexts for the dcs (key "store") and for the manager's API (key "database").
    - ``pid``: the database's main process; 0 while none is known to run.
    - ``failing_checks``: for each check that fails, the Unix time of its first failure, and a message that says why
      the database has not been killed.
    - ``death_count``, ``kill_count``, ``dcs_leader_moves``, ``manager_redirects``: counters for the metrics.
    """

    def __init__(self, settings: WatcherSettings, contexts: Mapping[str, ssl.SSLContext], log: LogFunction) -> None:
        self.settings, self.contexts, self.log = settings, contexts, log
        self.role = DatabaseRole()
        self.pid = 0
        self.failing_checks: dict[str, tuple[float, str]] = {}
        self.death_count = self.kill_count = self.dcs_leader_moves = self.manager_redirects = 0

    def create_connection(self) -> ApiConnection:
        """Return an unopened connection to the API of this host's manager."""
        url = f"https://{self.settings.hosts[self.settings.name]}:{self.settings.database.api_port}"
        return connect(url, self.contexts["database"], API_TIMEOUT_S)

    def request(self, method: str, path: str, body: dict[str, Any] | None = None) -> Any:
        """Send a request to the API of this host's manager. Raises one of `PEER_ERRORS`."""
        with closing(self.create_connection()) as connection:
            return request_json(connection, method, path, body)
