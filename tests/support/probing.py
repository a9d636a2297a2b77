"""Run probes on this computer, as a server does."""

import json
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

from holdfast.core import agent
from holdfast.core.contract.probes import Call, command
from holdfast.core.service.requests import OBSERVE


def probe_entry(call: Call, timeout_s: float = 30, key: str = "k") -> dict[str, Any]:
    """Return a probe as a request describes it."""
    return {"key": key, "collect": asdict(call), "timeout_s": timeout_s}


def shell_entry(script: str, timeout_s: float = 30, key: str = "k") -> dict[str, Any]:
    """Return a probe that runs a shell script."""
    return probe_entry(command("sh", "-c", script), timeout_s, key)


def collect(call: Call, timeout_s: float = 30) -> Any:
    """Return a collector's answer from a bare Python, which has only the modules that the request carries."""
    request = agent.encode_request(OBSERVE, {"probes": [probe_entry(call, timeout_s)]})
    result = subprocess.run(agent.ARGV, input=request, capture_output=True, timeout=60)
    assert not result.stderr
    return json.loads(result.stdout)["answer"]["k"]


def make_certificate(prefix: Path, days: int = 90) -> None:
    """Write a self-signed certificate for 127.0.0.1 to ``PREFIX.crt``, and its key to ``PREFIX.key``."""
    argv = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=test", "-days", str(days)]
    argv += ["-addext", "subjectAltName=IP:127.0.0.1", "-out", f"{prefix}.crt", "-keyout", f"{prefix}.key"]
    subprocess.run(argv, check=True, capture_output=True, timeout=30)


@contextmanager
def serve(*responses: str, identity: Path | None = None) -> Iterator[tuple[int, list[str]]]:
    """Answer one connection with each response; yield the port and the requests received.

    With ``identity``, the server speaks TLS and demands that same certificate from its clients.
    """
    requests: list[str] = []
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    if identity:
        context.load_cert_chain(f"{identity}.crt", f"{identity}.key")
        context.load_verify_locations(f"{identity}.crt")
        context.verify_mode = ssl.CERT_REQUIRED

    def respond() -> None:
        for response in responses:
            with (
                suppress(OSError),
                listener.accept()[0] as plain,
                context.wrap_socket(plain, server_side=True) if identity else plain as connection,
            ):
                requests.append(connection.recv(65536).decode())
                connection.sendall(response.encode())

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=respond)
        thread.start()
        try:
            yield listener.getsockname()[1], requests
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def http_response(body: str, status: int = 200) -> str:
    """Return a response that ends when its connection closes."""
    return f"HTTP/1.0 {status} Status\r\n\r\n{body}"


def http_answer(body: str, status: int = 200, **headers: str) -> dict[str, Any]:
    """Return the answer of `request_http`."""
    return {"status": status, "headers": headers, "body": body}
