"""Storages elsewhere: servers that speak SFTP and S3, on this computer's side of a lab's network."""

import asyncio
import json
import shutil
import subprocess
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import asyncssh
import pytest

USER = "holdfast"
# An access key with the same secret, which is no administrator's.
LIMITED = "limited"
FILER, S3 = 18888, 18333


@contextmanager
def sftp_storage(
    address: str,
    folder: Path,
    beside: Path,
    silent: threading.Event | None = None,
    server: type[asyncssh.SFTPServer] = asyncssh.SFTPServer,
) -> Iterator[str]:
    """Serve a folder while the block runs; yields the place as a cluster file names it.

    The keys that the file names are put beside it. While ``silent`` is set, it hangs up on everybody.
    """

    connections: list[asyncssh.SSHServerConnection] = []

    class Door(asyncssh.SSHServer):
        def connection_made(self, conn: asyncssh.SSHServerConnection) -> None:
            connections.append(conn)
            if silent and silent.is_set():
                loop.call_soon(conn.abort)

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
    key, certificate, settings = beside / "store.key", beside / "store.crt", folder / "s3.json"
    subject = ("-subj", "/CN=store", "-addext", f"subjectAltName=IP:{address}", "-days", "2")
    new = ("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", str(key), "-out", str(certificate))
    subprocess.run([*new, *subject], check=True, capture_output=True)
    (beside / "store.secret").write_text("not to be told")
    login = {"accessKey": USER, "secretKey": "not to be told"}
    owner = {"name": USER, "credentials": [login], "actions": ["Admin"]}
    limited = {"name": LIMITED, "credentials": [login | {"accessKey": LIMITED}], "actions": ["Read", "Write", "List"]}
    settings.write_text(json.dumps({"identities": [owner, limited]}))
    server = ("server", f"-dir={folder}", f"-ip={address}", "-filer", "-s3", "-volume.max=50")
    ports = ("-master.port=19333", "-volume.port=18080", f"-filer.port={FILER}", f"-s3.port={S3}")
    tls = (f"-s3.config={settings}", f"-s3.cert.file={certificate}", f"-s3.key.file={key}")
    options = f'endpoint: "{address}:{S3}", bucket: backups, access_key: {USER}, secret_key: store.secret'
    with (folder / "log").open("w") as log, subprocess.Popen([weed, *server, *ports, *tls], stderr=log) as process:
        try:
            make_bucket(f"http://{address}:{FILER}/buckets/backups/")
            yield f"{{s3: {{{options}, ca: store.crt, deletable: true}}}}"
        finally:
            process.terminate()


def make_bucket(url: str) -> None:
    """Make a bucket as soon as the storage answers."""
    end_s = time.monotonic() + 30
    while True:
        try:
            urllib.request.urlopen(urllib.request.Request(url, method="POST"), timeout=5).close()
            return
        except OSError:
            if time.monotonic() > end_s:
                raise
            time.sleep(0.5)
