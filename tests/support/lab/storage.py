"""Storages elsewhere: servers that speak SFTP and S3, on this computer's side of a lab's network."""

import asyncio
import json
import shutil
import ssl
import subprocess
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from http import HTTPStatus
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import asyncssh
import pytest

USER = "holdfast"
# An access key with the same secret, which is no administrator's.
LIMITED = "limited"
FILER, S3 = 18888, 18333
# The endpoint of `strict_s3_storage`, and the name that must resolve to its address. A lab refuses the names of
# other servers than its own.
ENDPOINT, BUCKET_HOST = "a", "backups.a"
# Takes the method and the path of a request, and returns the status and error code of a reply, or None to pass it on.
Rule = Callable[[str, str], tuple[int, str] | None]


@contextmanager
def sftp_storage(
    address: str,
    folder: Path,
    beside: Path,
    silent: threading.Event | None = None,
    server: type[asyncssh.SFTPServer] = asyncssh.SFTPServer,
    idle_s: float = 0,
) -> Iterator[str]:
    """Serve a folder while the block runs; yields the place as a cluster file names it.

    The keys that the file names are put beside it. While ``silent`` is set, it hangs up on everybody. With
    ``idle_s``, it drops a connection whose client has sent nothing for that long, as storage boxes do.
    """

    connections: list[asyncssh.SSHServerConnection] = []

    class Door(asyncssh.SSHServer):
        def connection_made(self, conn: asyncssh.SSHServerConnection) -> None:
            connections.append(conn)
            if silent and silent.is_set():
                loop.call_soon(conn.abort)
            if idle_s:
                drop_when_idle(conn, idle_s)

    own, client = (asyncssh.generate_private_key("ssh-ed25519") for _ in range(2))
    client.write_private_key(beside / "storage.key")
    folder.mkdir(exist_ok=True)
    (folder / "backups").mkdir(exist_ok=True)
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()

    async def serve() -> asyncssh.SSHAcceptor:
        return await asyncssh.listen(
            address,
            # Any free one. OpenSSH would not find port 22 as it is written below.
            port=0,
            server_factory=Door,
            server_host_keys=[own],
            authorized_client_keys=asyncssh.import_authorized_keys(client.export_public_key().decode()),
            sftp_factory=partial(server, chroot=bytes(folder)),
        )

    async def close() -> None:
        acceptor.close()
        # A server that lost its power has closed none.
        for each in connections:
            each.abort()
        await asyncio.gather(acceptor.wait_closed(), *(each.wait_closed() for each in connections))
        await asyncio.gather(
            *(each for each in asyncio.all_tasks() if each is not asyncio.current_task()), return_exceptions=True
        )

    acceptor = asyncio.run_coroutine_threadsafe(serve(), loop).result(10)
    port = acceptor.get_port()
    (beside / "storage.hosts").write_text(f"[{address}]:{port} {own.export_public_key().decode()}")
    options = f'server: "{address}:{port}", user: {USER}, path: /backups'
    try:
        yield f"{{sftp: {{{options}, key: storage.key, known_hosts: storage.hosts, deletable: true}}}}"
    finally:
        asyncio.run_coroutine_threadsafe(close(), loop).result(10)
        loop.call_soon_threadsafe(loop.stop)
        thread.join(10)
        loop.close()


def drop_when_idle(connection: asyncssh.SSHServerConnection, idle_s: float) -> None:
    loop, receive = asyncio.get_running_loop(), connection.data_received
    timer = loop.call_later(idle_s, connection.abort)

    def data_received(data: bytes) -> None:
        nonlocal timer
        timer.cancel()
        timer = loop.call_later(idle_s, connection.abort)
        receive(data)

    connection.data_received = data_received


def make_certificate(address: str, beside: Path) -> tuple[Path, Path]:
    """Return the key and the certificate of a storage at an address."""
    key, certificate = beside / "store.key", beside / "store.crt"
    subject = (
        "-subj",
        "/CN=store",
        "-addext",
        f"subjectAltName=IP:{address},DNS:{ENDPOINT},DNS:{BUCKET_HOST}",
        "-days",
        "2",
    )
    new = ("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", str(key), "-out", str(certificate))
    subprocess.run([*new, *subject], check=True, capture_output=True)
    return key, certificate


@contextmanager
def s3_storage(address: str, folder: Path, beside: Path) -> Iterator[str]:
    """Serve a bucket while the block runs, by SeaweedFS; yields the place as a cluster file names it.

    What the file names is put beside it. Skips the test where that program is not installed.
    One at a time: SeaweedFS names its Unix sockets by port alone, so a second one takes them from the first.
    """
    weed = shutil.which("weed")
    if weed is None:
        pytest.skip("no SeaweedFS (weed) on this computer")
    folder.mkdir(exist_ok=True)
    key, certificate = make_certificate(address, beside)
    settings = folder / "s3.json"
    (beside / "store.secret").write_text("not-to-be-told")
    login = {"accessKey": USER, "secretKey": "not-to-be-told"}
    owner = {"name": USER, "credentials": [login], "actions": ["Admin"]}
    limited = {"name": LIMITED, "credentials": [login | {"accessKey": LIMITED}], "actions": ["Read", "Write", "List"]}
    settings.write_text(json.dumps({"identities": [owner, limited]}))
    server = ("server", f"-dir={folder}", f"-ip={address}", "-filer", "-s3", "-volume.max=50")
    server += (f"-s3.domainName={ENDPOINT}",)
    ports = ("-master.port=19333", "-volume.port=18080", f"-filer.port={FILER}", f"-s3.port={S3}")
    tls = (f"-s3.config={settings}", f"-s3.cert.file={certificate}", f"-s3.key.file={key}")
    options = f'endpoint: "{address}:{S3}", bucket: backups, access_key: {USER}, secret_key: store.secret'
    with (folder / "log").open("w") as log, subprocess.Popen([weed, *server, *ports, *tls], stderr=log) as process:
        try:
            make_bucket(f"http://{address}:{FILER}/buckets/backups/")
            yield f"{{s3: {{{options}, ca: store.crt, deletable: true}}}}"
        finally:
            process.terminate()


class Throttle:
    """A `Rule` that answers 429 to every ``nth`` write in a folder, and like R2 to a quick rewrite of a key."""

    def __init__(self, nth: int = 4) -> None:
        self.nth, self.refused = nth, list[str]()
        self._writes, self._written_s = Counter[str](), dict[str, float]()

    def __call__(self, method: str, path: str) -> tuple[int, str] | None:
        if method in ("GET", "HEAD"):
            return None
        folder = "/".join(path.partition("?")[0].split("/")[:3])
        self._writes[folder] += 1
        if self._writes[folder] % self.nth == 0 or time.monotonic() < self._written_s.get(path, -1) + 1:
            self.refused.append(path)
            return 429, "TooManyRequests"
        if method == "PUT":
            self._written_s[path] = time.monotonic()
        return None


@contextmanager
def s3_proxy(address: str, beside: Path, rule: Rule, host: str = "") -> Iterator[int]:
    """Stand before a running `s3_storage`, and refuse what ``rule`` says; yields the port.

    With ``host``, requests to any other name are refused, as OSS refuses those with the bucket in the path.
    """
    upstream_tls, tls = (
        ssl.create_default_context(cafile=beside / "store.crt"),
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
    )
    tls.load_cert_chain(beside / "store.crt", beside / "store.key")

    class Proxy(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def forward(self) -> None:
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            is_misaddressed = host and self.headers["host"].partition(":")[0] != host
            if refusal := (403, "SecondLevelDomainForbidden") if is_misaddressed else rule(self.command, self.path):
                status, code = refusal
                headers = {"x-amz-version-id": "1"} if status == HTTPStatus.OK else {}
                self.reply(status, headers, f"<Error><Code>{code}</Code></Error>".encode())
                return
            with closing(HTTPSConnection(address, S3, timeout=60, context=upstream_tls)) as upstream:
                upstream.request(self.command, self.path, body or None, dict(self.headers))
                response = upstream.getresponse()
                headers = {name.lower(): value for name, value in response.getheaders()}
                headers.pop("transfer-encoding", "")
                self.reply(response.status, headers, response.read())

        def reply(self, status: int, headers: dict[str, str], body: bytes) -> None:
            self.send_response_only(status)
            for name, value in ({"content-length": str(len(body))} | headers).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(b"" if self.command == "HEAD" else body)

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

    with ThreadingHTTPServer((address, 0), Proxy) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        # Clients hang up without a word, also in the handshake.
        server.handle_error = lambda *_: None
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


@contextmanager
def strict_s3_storage(address: str, folder: Path, beside: Path, rule: Rule) -> Iterator[str]:
    """Like `s3_storage`, but behind a proxy that wants the bucket in the host name, and applies ``rule``."""
    with s3_storage(address, folder, beside) as place, s3_proxy(address, beside, rule, BUCKET_HOST) as port:
        yield place.replace(f'"{address}:{S3}"', f'"{ENDPOINT}:{port}", style: host')


def make_bucket(url: str) -> None:
    """Make a bucket as soon as the storage answers."""
    end_s = time.monotonic() + 120
    while True:
        try:
            urllib.request.urlopen(urllib.request.Request(url, method="POST"), timeout=5).close()
            return
        except OSError:
            if time.monotonic() > end_s:
                raise
            time.sleep(0.5)
