"""The probes of an audit, on this computer: files of a temporary folder, ports and certificates of its own."""

import os
import socket
import ssl
import subprocess
import threading
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import asyncssh
import pytest

from holdfast.common.finding import Severity
from holdfast.core.service.connect import OPEN, REFUSED, try_connections
from holdfast.features.audit import ports, tls
from holdfast.features.audit.service import audit
from holdfast.features.audit.tls import EXPIRY_MARGIN, Endpoint, judge_handshakes, probe_endpoints
from holdfast.features.audit.types import IncompleteCheck

SOCKETS = """\
tcp LISTEN 0      128          0.0.0.0:22        0.0.0.0:*    users:(("sshd",pid=1,fd=3),("systemd",pid=1,fd=9))
tcp LISTEN 0      128             [::]:22           [::]:*    users:(("sshd",pid=1,fd=4))
tcp LISTEN 0      4096   127.0.0.53%lo:53        0.0.0.0:*
tcp LISTEN 0      4096           [::1]:25           [::]:*
udp UNCONN 0      0                  *:5353            *:*
"""


def test_ports_that_others_reach_are_told_once() -> None:
    found = [
        (each["protocol"], each["port"], each["program"]) for each in audit.parse_listeners(SOCKETS.splitlines())
    ]
    assert found == [("tcp", 22, "sshd"), ("udp", 5353, "")]


def test_a_connection_shows_what_is_open() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        here, there = server.getsockname(), closed.getsockname()
        assert try_connections([here, there]) == {here: OPEN, there: REFUSED}


def test_a_private_key_that_everybody_can_read_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit, "KEY_FOLDERS", (str(tmp_path),))
    private = asyncssh.generate_private_key("ssh-ed25519").export_private_key()
    places = {"open/id_own": 0o644, "open/site.key": 0o640, "open/note.key": 0o644, "shut/id_own": 0o644}
    for name, mode in places.items():
        path = tmp_path / name
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(b"nothing" if "note" in name else private)
        path.chmod(mode)
    os.mkfifo(tmp_path / "open" / "pipe.key")
    for folder, mode in ((tmp_path, 0o755), (tmp_path / "open", 0o755), (tmp_path / "shut", 0o700)):
        folder.chmod(mode)
    assert audit.find_readable_keys() == ([str(tmp_path / "open/id_own")], True)


@pytest.mark.parametrize(("kind", "bits"), [("ssh-ed25519", 0), ("ssh-rsa", 1024), ("ecdsa-sha2-nistp256", 0)])
def test_keys_that_may_log_in_are_known_by_their_fingerprint(kind: str, bits: int, tmp_path: Path) -> None:
    key = asyncssh.generate_private_key(kind, **({"key_size": bits} if bits else {}), comment="anna at home")
    line = key.export_public_key().decode().strip()
    (tmp_path / "keys").write_text(f'# {line}\n\nfrom="10.0.0.1",command="a b" {line}\nssh-rsa !\n')
    wanted = {"kind": kind, "bits": bits, "fingerprint": key.get_fingerprint(), "comment": "anna at home"}
    assert audit.read_authorized_keys(tmp_path / "keys") == [wanted]


@contextmanager
def a_server(certificate: Path, key: Path, version: ssl.TLSVersion) -> Iterator[int]:
    """A TLS server of one version; yields its port."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    context.set_ciphers("ALL:@SECLEVEL=0")
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        context.minimum_version = version
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            while True:
                try:
                    taken, _ = server.accept()
                except OSError:
                    return
                try:
                    with context.wrap_socket(taken, server_side=True) as secured:
                        secured.recv(1)
                except OSError:
                    taken.close()

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield server.getsockname()[1]
        server.shutdown(socket.SHUT_RDWR)
        thread.join(10)


@pytest.mark.slow
@pytest.mark.parametrize("old", [False, True])
def test_the_edge_is_seen_as_visitors_see_it(old: bool, tmp_path: Path) -> None:
    certificate, key = tmp_path / "own.crt", tmp_path / "own.key"
    named = ("-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost")
    made = ("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "60", *named)
    subprocess.run((*made, "-keyout", str(key), "-out", str(certificate)), check=True, capture_output=True)
    with a_server(certificate, key, ssl.TLSVersion.TLSv1 if old else ssl.TLSVersion.TLSv1_2) as port:
        handshakes = probe_endpoints([Endpoint("a", "127.0.0.1", port, "localhost")], certificate)
    now = datetime.now(UTC)
    found = {each.subject.partition(" ")[0]: each.severity for each in judge_handshakes(handshakes, now)}
    assert found == {"chain": Severity.LOW} | ({"versions": Severity.MEDIUM} if old else {})
    for later, severity in (
        (timedelta(days=61) - EXPIRY_MARGIN, Severity.MEDIUM),
        (timedelta(days=61), Severity.HIGH),
    ):
        assert next(iter(judge_handshakes(handshakes, now + later))).severity is severity


def test_what_could_not_be_tried_is_unknown(tmp_path: Path) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        handshakes = probe_endpoints(
            [Endpoint("a", "127.0.0.1", closed.getsockname()[1], "localhost")], tmp_path / "none"
        )
    said = [
        *tls.summarize_checks(handshakes),
        *ports.summarize_checks(ports.PortScan({"": ()}, {}), {"b": "timed out"}),
    ]
    unknown = [(each.check, each.hosts) for each in said if isinstance(each, IncompleteCheck)]
    assert unknown == [(tls.CHECK_NAME, ("a",)), (ports.CHECK_NAME, ("b",))]
