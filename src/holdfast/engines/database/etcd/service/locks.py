"""etcd-locks SETTINGS: the lock broker. It takes and renews locks in etcd on behalf of applications.

The hosts of applications are not allowed to use etcd directly, and the broker forwards no request verbatim. A host
can access only the locks of its own applications, and the *notes* of those locks (small values stored beside a lock).
Locks are stored only in etcd, so any broker can renew a lock that was taken through another broker.
"""

import json
import signal
import ssl
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any, NamedTuple

from holdfast.common.stored_keys import stored_keys
from holdfast.host import peers, records
from holdfast.host.dcs import DcsError, DcsGateway, JsonObject, decode_base64, encode_base64
from holdfast.host.notify import notify

TIMEOUT_S = 2.0
# The key under a lock's prefix whose value names the holder. The lock's lease is attached to this key.
HOLDER_KEY = "host"
# These limits keep a client from filling etcd, which would prevent failover. etcd keeps up to two hours of history,
# so with these limits a host can store at most 40 MB through each broker.
REQUEST_MAX_BYTES, WRITES_PER_S, WRITE_BURST, NOTES_MAX = 1024, 5, 500, 1000
LEASE_MAX_S = 60
# The state of the rate limits is stored here. The folder survives a restart of the broker. A reboot clears it, which
# is necessary because the stored times come from the monotonic clock.
RUN_FOLDER = Path("/run/etcd-locks")


class Grant(NamedTuple):
    """A lock's key prefix in etcd, and who may use the lock: ``hosts`` maps each such host's address to its name."""

    prefix: str
    hosts: dict[str, str]


@stored_keys(listen_address="listen", tls_folder="tls", etcd_endpoint="member", etcd_tls_folder="member_tls")
class BrokerSettings(NamedTuple):
    """The broker's settings.

    - ``listen_address``, ``tls_folder``: where the broker listens, and its certificates.
    - ``etcd_endpoint``, ``etcd_tls_folder``: the local etcd member, and the certificates for connecting to it.
    - ``locks``: the grant of each lock, by the lock's name.
    """

    listen_address: peers.Address
    tls_folder: str
    etcd_endpoint: str
    etcd_tls_folder: str
    locks: dict[str, Grant]


class Request(NamedTuple):
    """The fields of a client's request; see `LockTerms`."""

    lock: str
    lease_s: int = 0
    lease: str = ""
    name: str = ""
    text: str = ""


class RefusedError(Exception):
    """The request is not allowed. The message has the reason."""


class Lock(NamedTuple):
    """One lock and its notes. All methods raise DcsError."""

    etcd: DcsGateway
    prefix: str

    def take(self, host: str, lease_s: int) -> str:
        """Take the lock for a host. Returns the lease ID, or "" if the lock is already held."""
        lease, key = str(self.etcd.post("/lease/grant", {"TTL": lease_s})["ID"]), self._key(HOLDER_KEY)
        is_free = {"key": key, "target": "CREATE", "result": "EQUAL", "create_revision": "0"}
        put_request = {"request_put": {"key": key, "value": encode_base64(host), "lease": lease}}
        # If the lock is already held, the new lease gets no key, and simply expires.
        response = self.etcd.post("/kv/txn", {"compare": [is_free], "success": [put_request]})
        return lease if response.get("succeeded") else ""

    def renew(self, lease: str) -> bool:
        """Renew the lock's lease. Returns False if the lease has expired or does not belong to this lock."""
        if not self._owns_lease(lease):
            return False
        return int(self.etcd.post("/lease/keepalive", {"ID": lease})["result"].get("TTL", 0)) > 0

    def release(self, lease: str) -> None:
        """Revoke a lease, if it belongs to this lock."""
        if self._owns_lease(lease):
            self.etcd.post("/lease/revoke", {"ID": lease})

    def read(self, name: str) -> str:
        """Return the value of a note or of the holder key, or "" if it does not exist."""
        entries = self.etcd.post("/kv/range", {"key": self._key(name)}).get("kvs", [])
        return decode_base64(entries[0].get("value", "")) if entries else ""

    def write(self, name: str, text: str) -> None:
        """Write a note. Raises RefusedError if the lock has too many notes."""
        # In ASCII, "0" follows "/". So the range from PREFIX/ to PREFIX0 has exactly the keys below PREFIX/.
        key_range = {"key": self._key(""), "range_end": encode_base64(f"{self.prefix}0")}
        response = self.etcd.post("/kv/range", key_range | {"count_only": True, "serializable": True})
        if int(response.get("count", 0)) >= NOTES_MAX:
            raise RefusedError(
                f"{self.prefix}/ has {NOTES_MAX} keys, which is the limit: remove some with `etcdctl del`"
            )
        self.etcd.post("/kv/put", {"key": self._key(name), "value": encode_base64(text)})

    def _owns_lease(self, lease: str) -> bool:
        """Return whether a lease belongs to this lock.

        Lease IDs are sequential, so without this check a client could guess and revoke the lease of a database
        leader.
        """
        return self.etcd.post("/lease/timetolive", {"ID": lease, "keys": True}).get("keys") == [self._key(HOLDER_KEY)]

    def _key(self, name: str) -> str:
        return encode_base64(f"{self.prefix}/{name}")


class RateLimit:
    """A token bucket for each host, stored in a file so that a client cannot refill it by crashing the broker.

    The alternative, starting with empty buckets, would refuse legitimate bursts after a restart. For example, a host
    that has taken over a lock writes a note for each of its jobs.
    """

    def __init__(self, file: Path) -> None:
        self._file = file
        # For each host, the monotonic time at which its bucket will be full again.
        self._full_at = records.read_or(dict[str, float], file, {})
        self._mutex = threading.Lock()

    def spend(self, host: str, now_s: float) -> None:
        """Count one write by a host. Raises RefusedError if the host exceeds its limit."""
        with self._mutex:
            full_at = max(self._full_at.get(host, now_s), now_s) + 1 / WRITES_PER_S
            if full_at - now_s > WRITE_BURST / WRITES_PER_S:
                raise RefusedError(f"{host} writes more than {WRITES_PER_S} times a second")
            self._full_at[host] = full_at
            # Ignore a failure to save the buckets. Otherwise a full /run would block all writes, and so all jobs.
            with suppress(OSError):
                records.write(self._file, self._full_at)


class Broker:
    """Authorizes and executes the requests of clients."""

    def __init__(self, settings_file: Path, run_folder: Path) -> None:
        # The limits are separate, so that jobs which write many notes cannot keep their host from taking a lock.
        self._take_limit, self._note_limit = RateLimit(run_folder / "takes"), RateLimit(run_folder / "notes")
        self._settings_file = settings_file

    def answer(self, addresses: list[str], path: str, request: Request) -> JsonObject:
        """Answer the client whose certificate has these addresses. Raises RefusedError and DcsError."""
        host, lock = self._authorize(addresses, request.lock)
        match path:
            case "/take" if 0 < request.lease_s <= LEASE_MAX_S:
                self._take_limit.spend(host, time.monotonic())
                return {"lease": lock.take(host, request.lease_s)}
            case "/renew":
                return {"held": lock.renew(request.lease)}
            case "/release":
                lock.release(request.lease)
                return {}
            case "/read":
                return {"text": lock.read(request.name)}
            case "/write" if request.name != HOLDER_KEY:
                self._note_limit.spend(host, time.monotonic())
                lock.write(request.name, request.text)
                return {}
        raise RefusedError("the lock broker does not allow this request")

    def _authorize(self, addresses: list[str], name: str) -> tuple[str, Lock]:
        # Read the settings for every request: a release may add an application's first job without restarting the
        # broker.
        settings = records.read(BrokerSettings, self._settings_file)
        grant = settings.locks.get(name, Grant("", {}))
        host = next((grant.hosts[address] for address in addresses if address in grant.hosts), "")
        if not host:
            raise RefusedError("this host may not use that lock; check whether `holdfast plan` shows changes")
        # One connection, and so one handshake, serves all etcd calls of a request.
        context = partial(peers.client_tls_context, settings.etcd_tls_folder)
        etcd = DcsGateway([settings.etcd_endpoint], "/v3", context, timeout_s=TIMEOUT_S, keep_alive=True)
        return host, Lock(etcd, grant.prefix)


class Handler(BaseHTTPRequestHandler):
    """Handles one HTTP request."""

    def __init__(self, broker: Broker, connection: ssl.SSLSocket) -> None:
        certificate: Any = connection.getpeercert()
        # Identify the client by the addresses in its certificate. The common name proves nothing: the CA that issues
        # a host's certificates can sign any common name, but cannot sign the address of another host.
        self.addresses = [address for kind, address in certificate.get("subjectAltName", ()) if kind == "IP Address"]
        self.broker = broker
        # The base constructor handles the request. It needs neither the client's address nor a server.
        super().__init__(connection, ("", 0), None)  # type: ignore[arg-type]

    def do_POST(self) -> None:
        """Answer the request. After an error response the client tries the next broker."""
        try:
            size = int(self.headers.get("Content-Length", 0))
            if not 0 < size <= REQUEST_MAX_BYTES:
                raise RefusedError(f"a request must have a body of at most {REQUEST_MAX_BYTES} bytes")
            request = records.parse(Request, self.rfile.read(size).decode())
            self._respond(HTTPStatus.OK, self.broker.answer(self.addresses, self.path, request))
        except (RefusedError, ValueError) as error:
            self._respond(HTTPStatus.FORBIDDEN, str(error))
        except (DcsError, KeyError) as error:
            self._respond(HTTPStatus.SERVICE_UNAVAILABLE, str(error))

    def _respond(self, status: HTTPStatus, payload: Any) -> None:
        body = json.dumps(payload).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Log no requests: a client could flood the journal."""


def main(settings_file: Path) -> None:
    """Serve until the service is stopped."""
    settings, broker = records.read(BrokerSettings, settings_file), Broker(settings_file, RUN_FOLDER)
    server = peers.TlsServer(settings.tls_folder, partial(Handler, broker), TIMEOUT_S)
    server.listen(settings.listen_address)
    notify("READY=1")
    signal.pause()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
