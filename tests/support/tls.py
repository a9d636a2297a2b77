"""Certificates and TLS connections between test peers."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Thread

from holdfast.core.contract.parts import Certificate
from holdfast.host import peers
from holdfast.state import authority
from holdfast.state.authority import CertifiedKey


def accepts(folder: Path, root: CertifiedKey, chain: str) -> bool:
    """Whether OpenSSL, as strict as Python is with it, trusts a chain (its first certificate counts)."""
    (folder / "root").write_text(root.certificate)
    (folder / "chain").write_text(chain)
    files = ("-CAfile", str(folder / "root"), "-untrusted", str(folder / "chain"), str(folder / "chain"))
    return subprocess.run(["openssl", "verify", "-x509_strict", *files], capture_output=True).returncode == 0


def certified(folder: Path) -> Path:
    """Fill a folder with a new authority, and a certificate of it for host a."""
    root = authority.new_authority("shop", authority.now())
    own = authority.issue_certificate(
        root, Certificate("a", "a", dns=("a",), addresses=("127.0.0.1",)), authority.now()
    )
    folder.mkdir(exist_ok=True)
    for name, text in (("ca.crt", root.certificate), ("host.crt", own.certificate), ("host.key", own.key)):
        (folder / name).write_text(text)
    return folder


@contextmanager
def one_call(server: peers.TlsServer) -> Iterator[peers.Address]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = Thread(target=lambda: server.serve_connection(listener.accept()[0]))
        thread.start()
        try:
            yield listener.getsockname()
        finally:
            thread.join()
