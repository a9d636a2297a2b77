"""The collectors that most probes use, and helpers for the collectors that components define themselves.

A probe is a health check of one component on one host. Its collector is the function that gathers the data there.
Nothing here has a timeout, because `host/probe_runner.py` limits the probe as a whole.
"""

import glob
import http.client
import json
import os
import re
import socket
import ssl
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from string import punctuation
from types import MappingProxyType
from typing import Any, Unpack
from urllib.parse import quote, urlsplit

from holdfast.host import commands, files
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER

Data = dict[str, Any]
_EMPTY: Mapping[str, Any] = MappingProxyType({})
# A DER timestamp (UTCTime or GeneralizedTime). The first two in a certificate are the start and end of its validity.
_DER_TIME = re.compile(rb"(?:\x17\x0d|\x18\x0f(\d\d))(\d{6})(\d{6})Z")


def run_command(argv: Sequence[str], **options: Unpack[commands.Options]) -> Data:
    """Run a command, and return its ``exit_code``, ``stdout`` and ``stderr``."""
    result = commands.run(argv, FOREVER, **options).as_text()
    return {"exit_code": result.exit_code, "stdout": result.stdout, "stderr": result.stderr}


def read_stdout(*argv: str) -> str:
    """Return the stripped output of a command, whether or not it succeeds."""
    return commands.run(argv, FOREVER).stdout.strip()


def read_unit_states(*units: str) -> list[str]:
    """Return the state of each unit, such as "active". Raises ValueError if systemd does not answer."""
    states = read_stdout("systemctl", "is-active", *units).split()
    if len(states) != len(units):
        raise ValueError("systemd does not answer")
    return states


def read_text(path: str) -> str | None:
    """Return the stripped text of a file; None if it is missing. Raises OSError if the path has an untrusted link."""
    try:
        with files.open_for_reading(Path(path)) as file:
            return file.read().decode(errors="replace").strip()
    except FileNotFoundError:
        return None


def read_json(path: str) -> Any:
    """Return the data in a state file; an empty dict if the file is missing or empty."""
    return json.loads(read_text(path) or "{}")


def read_mtimes(pattern: str) -> dict[str, int]:
    """Return the Unix time of the last change of each path that matches a glob pattern."""
    mtimes = {}
    for path in sorted(glob.glob(pattern, include_hidden=True)):  # noqa: PTH207
        with suppress(FileNotFoundError):
            mtimes[path] = int(os.lstat(path).st_mtime)
    return mtimes


def read_host_state(
    units: Sequence[str] = (),
    texts: Mapping[str, str] = _EMPTY,
    documents: Mapping[str, str] = _EMPTY,
    listings: Mapping[str, str] = _EMPTY,
    outputs: Mapping[str, Sequence[str]] = _EMPTY,
) -> Data:
    """Gather several kinds of data about this host in one dict.

    The key ``now`` holds the Unix time. If ``units`` are given, the key ``units`` holds their states. Each of the
    other parameters maps further keys of the result to the source of their value:

    - ``texts``: a path for `read_text`.
    - ``documents``: a path for `read_json`.
    - ``listings``: a pattern for `read_mtimes`.
    - ``outputs``: a command for `run_command`.
    """
    host_state: Data = {"units": read_unit_states(*units)} if units else {}
    host_state |= {key: read_text(path) for key, path in texts.items()}
    host_state |= {key: read_json(path) for key, path in documents.items()}
    host_state |= {key: read_mtimes(pattern) for key, pattern in listings.items()}
    host_state |= {key: run_command(argv) for key, argv in outputs.items()}
    return host_state | {"now": time.time()}


def parse_validity(certificate_der: bytes) -> list[str]:
    """Return the start and the end of a certificate's validity in ISO 8601. Raises HostError.

    The times are found with a regular expression, because the ssl module decodes only certificates that it has
    verified, and running openssl would take 20 ms for each certificate.
    """
    times = _DER_TIME.findall(certificate_der)[:2]
    if len(times) < 2:
        raise HostError("the certificate is malformed")
    # UTCTime omits the century.
    return [(b"%s%sT%sZ" % (century or b"20", date, time_of_day)).decode() for century, date, time_of_day in times]


def request_http(
    url: str,
    headers: Mapping[str, str] = _EMPTY,
    body: str = "",
    address: str = "",
    ca_file: str | None = "",
    identity: str = "",
) -> Data:
    """Send a GET request, or a POST request if there is a ``body``. Raises OSError, HostError.

    - ``address``: the address or Unix socket to connect to, instead of the URL's host.
    - ``ca_file``: the CA that must have signed an HTTPS server's certificate. With None, any certificate will do.
    - ``identity``: the path of a client certificate and its key, without ``.crt`` and ``.key``.

    Returns ``status``, ``headers`` (in lower case) and ``body``; for HTTPS also the certificate's ``validity``.
    """
    url_parts = urlsplit(url)
    target = quote(f"{url_parts.path}?{url_parts.query}" if url_parts.query else url_parts.path, safe=punctuation)
    request_headers = {"Host": url_parts.netloc, "User-Agent": "holdfast", "Accept": "*/*", **headers}
    if body:
        request_headers["Content-Length"] = str(len(body.encode()))
    header_lines = "".join(f"{name}: {value}\r\n" for name, value in request_headers.items())
    request = f"{'POST' if body else 'GET'} {target} HTTP/1.1\r\n{header_lines}\r\n{body}".encode()
    is_unix_socket = address.startswith("/")
    port = url_parts.port or (80 if url_parts.scheme == "http" else 443)
    with socket.socket(socket.AF_UNIX if is_unix_socket else socket.AF_INET) as connection:
        try:
            connection.connect(address if is_unix_socket else (address or url_parts.hostname, port))
        except (ConnectionRefusedError, FileNotFoundError):
            destination = address if is_unix_socket else f"port {port}"
            raise HostError(f"nothing listens on {destination}") from None
        if url_parts.scheme == "http":
            return _send_request(connection, request)
        context = _make_tls_context(ca_file, identity)
        with context.wrap_socket(connection, server_hostname=url_parts.hostname) as tls_socket:
            validity = parse_validity(tls_socket.getpeercert(binary_form=True) or b"")
            return _send_request(tls_socket, request) | {"validity": validity}


def connect_tcp(address: str, port: int) -> Data:
    """Connect to a port, and return ``{"connected": True}``. Raises OSError, HostError."""
    try:
        socket.create_connection((address, port)).close()
    except ConnectionRefusedError:
        raise HostError(f"nothing listens on port {port}") from None
    return {"connected": True}


def _make_tls_context(ca_file: str | None, identity: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if ca_file is None:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    else:
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        context.load_verify_locations(ca_file)
    if identity:
        context.load_cert_chain(f"{identity}.crt", f"{identity}.key")
    return context


def _send_request(connection: socket.socket, request: bytes) -> Data:
    # A server that rejects the client may have closed the connection already, so that sending fails. The server's
    # reason for the rejection can still be read.
    with suppress(OSError):
        connection.sendall(request)
    with http.client.HTTPResponse(connection) as response:
        try:
            response.begin()
            # http.client would mistake an interim response, such as 103 Early Hints, for the final one.
            while response.status < http.client.OK:
                # `begin` reads the next response only if no headers are set.
                response.headers = None  # type: ignore[assignment]
                response.begin()
            body = response.read().decode(errors="replace")
        except http.client.HTTPException as error:
            raise HostError(f"no valid response: {error}") from None
        headers = {name.lower(): value for name, value in response.getheaders()}
        return {"status": response.status, "headers": headers, "body": body}
