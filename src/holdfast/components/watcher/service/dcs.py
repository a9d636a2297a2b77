"""The dcs as the service asks it: one look at all keys that matter, one transaction, and a stream of changes."""

import json
import ssl
import threading
from collections.abc import Iterator

from holdfast.host.dcs import DcsError, Gateway
from holdfast.host.peers import TROUBLE, connect
from holdfast.host.waiting import FOREVER, polls

from .dcs_json import look_request, snapshot_of, txn_request, watch_request
from .settings import Certificates, Settings
from .values import Snapshot, Txn

# The dcs answers in milliseconds; what takes longer is asked of another member.
TIMEOUT_S = 0.7
# A doubt of a host that fell silent itself must not count for long.
DOUBT_TTL_S = 5
# The engine's own client needs no answer within this time either: a stream without any word is reopened.
STREAM_S = 3600.0


def tls(files: Certificates) -> ssl.SSLContext:
    """Return the context of a client that shows one certificate and trusts one CA only."""
    context = ssl.create_default_context(cafile=files.ca)
    reload_certificates(context, files)
    return context


def reload_certificates(context: ssl.SSLContext, files: Certificates) -> None:
    """Let connections made from now on show the certificate that is on the disk now. Raises OSError."""
    context.load_verify_locations(cafile=files.ca)
    context.load_cert_chain(files.cert, files.key)


class Dcs(Gateway):
    """The dcs: one open connection to the member that answered last. Used by one thread."""

    def __init__(self, settings: Settings, context: ssl.SSLContext) -> None:
        dcs = settings.store
        super().__init__(dcs.endpoints, dcs.gateway, lambda: context, timeout_s=TIMEOUT_S, stays=True)
        self.nearest = self.endpoints[0]
        # A connection may have ended while it was not used: its member is asked once more.
        self.tries = len(self.endpoints) + 1
        self.prefix, self.ours = settings.database.prefix, settings.ours

    def look(self) -> Snapshot:
        """Return a linearizable snapshot. Raises DcsError."""
        answer = self.post("/kv/txn", look_request(self.prefix, self.ours), self.tries)
        try:
            return snapshot_of(answer, self.prefix, self.ours)
        except (KeyError, ValueError, TypeError) as error:
            raise DcsError(f"the dcs answers strangely: {error!r}") from error

    def run(self, txn: Txn) -> bool:
        """Run a transaction and return whether its guards held. Raises DcsError: it may have run or not."""
        lease = str(self.post("/lease/grant", {"TTL": DOUBT_TTL_S}, self.tries)["ID"]) if txn.leased else ""
        # Never repeated at another member: a repeat would compare with what its own first try wrote.
        answer = self.post("/kv/txn", txn_request(txn, self.prefix, self.ours, lease), tries=1)
        return bool(answer.get("succeeded"))

    def leave_nearest(self) -> None:
        """Ask another member than this host's own: it stood still as well, and has yet to find its leader."""
        if self.endpoints[0] == self.nearest:
            self.leave()


def follow(dcs: Dcs, changed: threading.Event) -> None:
    """Set the event at every change of our keys and of the leader key, for ever. A thread of its own."""
    endpoints = list(dcs.endpoints)
    for _ in polls(FOREVER, interval_s=1.0):
        try:
            for _ in _changes(dcs, endpoints[0]):
                changed.set()
        except TROUBLE:
            endpoints.append(endpoints.pop(0))


def _changes(dcs: Dcs, endpoint: str) -> Iterator[bytes]:
    connection = connect(endpoint, dcs.context(), STREAM_S)
    body = "".join(json.dumps(each) + "\n" for each in watch_request(dcs.ours, dcs.prefix))
    connection.request("POST", dcs.path + "/watch", body, {"Content-Type": "application/json"})
    answer = connection.getresponse()
    while line := answer.readline():
        yield line
