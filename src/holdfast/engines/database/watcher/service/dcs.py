"""The watcher's client for the dcs (etcd): snapshots of the relevant keys, transactions, and a stream of changes."""

import json
import ssl
import threading
from collections.abc import Iterator

from holdfast.host.dcs import DcsError, DcsGateway
from holdfast.host.peers import PEER_ERRORS, connect
from holdfast.host.waiting import FOREVER, polls

from .dcs_json import parse_snapshot, snapshot_request, txn_request, watch_request
from .settings import Certificates, WatcherSettings
from .values import Snapshot, Txn

# The dcs normally answers in milliseconds. A request that takes longer than this is sent to another member.
TIMEOUT_S = 0.7
# A *doubt* is a dcs key by which a host reports that the database leader is silent. It must expire soon if the
# reporting host goes silent too.
DOUBT_TTL_S = 5
# A watch stream that is idle for this long is reopened.
STREAM_TIMEOUT_S = 3600.0


def create_tls_context(files: Certificates) -> ssl.SSLContext:
    """Return a client context that presents one certificate and trusts only one CA."""
    context = ssl.create_default_context(cafile=files.ca)
    reload_certificates(context, files)
    return context


def reload_certificates(context: ssl.SSLContext, files: Certificates) -> None:
    """Reload the certificate and CA from disk for future connections. Raises OSError."""
    context.load_verify_locations(cafile=files.ca)
    context.load_cert_chain(files.cert, files.key)


class Dcs(DcsGateway):
    """A dcs client with one open connection, to the member that answered last. Used by a single thread."""

    def __init__(self, settings: WatcherSettings, context: ssl.SSLContext) -> None:
        dcs = settings.dcs
        super().__init__(dcs.endpoints, dcs.gateway, lambda: context, timeout_s=TIMEOUT_S, keep_alive=True)
        self.nearest_endpoint = self.endpoints[0]
        # Allow one attempt per member and one extra, because the first may fail only on a stale idle connection.
        self.max_attempts = len(self.endpoints) + 1
        self.prefix, self.watcher_prefix = settings.database.prefix, settings.watcher_prefix

    def read_snapshot(self) -> Snapshot:
        """Return a linearizable snapshot. Raises DcsError."""
        response = self.post("/kv/txn", snapshot_request(self.prefix, self.watcher_prefix), self.max_attempts)
        try:
            return parse_snapshot(response, self.watcher_prefix)
        except (KeyError, ValueError, TypeError) as error:
            raise DcsError(f"unexpected response from the dcs: {error!r}") from error

    def run(self, txn: Txn) -> bool:
        """Apply a transaction if its guards hold, and return whether they did.

        Raises DcsError, in which case the transaction may or may not have been applied.
        """
        lease = ""
        if txn.uses_lease:
            lease = str(self.post("/lease/grant", {"TTL": DOUBT_TTL_S}, self.max_attempts)["ID"])
        # Never retry. If the first attempt was applied, the retry would fail its guards and report a false result.
        response = self.post("/kv/txn", txn_request(txn, self.prefix, self.watcher_prefix, lease), attempts=1)
        return bool(response.get("succeeded"))

    def avoid_local_member(self) -> None:
        """Switch away from the dcs member on this host, after the host was frozen (as a virtual machine can be).

        That member was frozen too, and cannot answer until it has found the dcs leader again.
        """
        if self.endpoints[0] == self.nearest_endpoint:
            self.switch_member()


def watch_changes(dcs: Dcs, change_event: threading.Event) -> None:
    """Set ``change_event`` whenever the leader key or a watcher key changes. Runs forever in its own thread."""
    endpoints = list(dcs.endpoints)
    for _ in polls(FOREVER, interval_s=1.0):
        try:
            for _ in _stream_changes(dcs, endpoints[0]):
                change_event.set()
        except PEER_ERRORS:
            endpoints.append(endpoints.pop(0))


def _stream_changes(dcs: Dcs, endpoint: str) -> Iterator[bytes]:
    connection = connect(endpoint, dcs.context(), STREAM_TIMEOUT_S)
    body = "".join(json.dumps(request) + "\n" for request in watch_request(dcs.watcher_prefix, dcs.prefix))
    connection.request("POST", dcs.path + "/watch", body, {"Content-Type": "application/json"})
    response = connection.getresponse()
    while line := response.readline():
        yield line
