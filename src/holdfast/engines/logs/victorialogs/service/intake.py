"""victorialogs-intake FOLDER ADDRESS PORT: pass the hosts' log lines to this host's log server, each line once.

The log server stores whatever it gets, and cannot remove a line. But a sender repeats lines whenever it is in doubt:
its last batch if the answer was lost, and a whole journal or file if a power cut took the line at which it had
stopped. In each case it opens a new connection. So lines are looked up only until a connection has passed the newest
stored one.
"""

import gzip
import hmac
import json
import ssl
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from http import HTTPStatus
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import ClassVar

from .upkeep import DAY_S, LogServerClient, Source, find_missing, parse_timestamp, source_of, span_condition

# The time for the server to finish a batch of the sender's previous connection, and to make its lines searchable.
SETTLE_S = 3.0


class RepeatFilter:
    """Finds the lines of one connection that ``server`` does not have yet."""

    def __init__(self, server: LogServerClient) -> None:
        self._server = server
        self._newest_stored_s: dict[Source, float] = {}

    def select_new(self, batch: list[bytes]) -> Iterator[bytes]:
        """Yield the lines that the server lacks. Raises OSError, HTTPException."""
        doubtful_lines: dict[Source, list[tuple[float, bytes]]] = defaultdict(list)
        for line in batch:
            try:
                fields = json.loads(line)
                source, time_s = source_of(fields), parse_timestamp(fields["_time"])
            except (ValueError, KeyError):
                # Refusing the batch would block all later lines of its host.
                yield line
                continue
            if source not in self._newest_stored_s:
                self._newest_stored_s[source] = self._fetch_newest_time(source, time_s)
            if time_s <= self._newest_stored_s[source]:
                doubtful_lines[source].append((time_s, line))
            else:
                yield line
        for source, entries in doubtful_lines.items():
            times_s, lines = zip(*entries, strict=True)
            condition = span_condition(source, min(times_s), max(times_s) + 0.001)
            # The server omits the lines of a new stream for some seconds, if it is asked for the stream's name.
            yield from find_missing(self._server.query_lines(f"{condition} | delete _stream"), lines)

    def _fetch_newest_time(self, source: Source, first_line_s: float) -> float:
        # Lines are only roughly in order. The server refuses those that are more than two days ahead.
        condition = span_condition(source, first_line_s - DAY_S, time.time() + 2 * DAY_S)
        if not self._newest_stored_s:
            # A server that was frozen begins to settle only when it answers.
            self._server.fetch_newest_times(condition)
            time.sleep(SETTLE_S)
        return self._server.fetch_newest_times(condition).get(source, 0.0)


class IntakeHandler(BaseHTTPRequestHandler):
    """Handles one connection of a sender. ``folder`` has the settings, the password and the certificates."""

    folder: ClassVar[Path]
    # By the sender's address: a repeated batch must wait for its first attempt.
    locks: ClassVar[dict[str, threading.Lock]] = defaultdict(threading.Lock)
    protocol_version = "HTTP/1.1"
    timeout = 600.0

    def setup(self) -> None:
        """Start TLS. The files are read for each connection, so a new certificate or password needs no restart."""
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(self.folder / "tls/host.crt", self.folder / "tls/host.key")
        self.request = tls.wrap_socket(self.request, server_side=True, do_handshake_on_connect=False)
        self._log_server = LogServerClient(json.loads((self.folder / "upkeep.json").read_text())["own"], self.folder)
        self._filter = RepeatFilter(self._log_server)
        super().setup()

    def handle(self) -> None:
        """Serve the connection until the sender leaves or dies."""
        with self.request, suppress(OSError):
            super().handle()

    def do_POST(self) -> None:
        """Store a compressed batch of lines. An error closes the connection, and the sender repeats the batch."""
        if not hmac.compare_digest(self.headers.get("Authorization", "").encode(), self._log_server.login.encode()):
            self.send_error(HTTPStatus.UNAUTHORIZED)
            return
        try:
            batch = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"]))).split(b"\n")
            with self.locks[self.client_address[0]]:
                if new_lines := list(self._filter.select_new(batch)):
                    self._log_server.insert([b"\n".join(new_lines)])
        except (OSError, EOFError, HTTPException) as error:
            self.send_error(HTTPStatus.SERVICE_UNAVAILABLE, explain=str(error))
            return
        self.send_response(HTTPStatus.NO_CONTENT)
        self.end_headers()

    def log_message(self, *_args: object) -> None:
        """Log no requests: each such line would cause another request."""


def main() -> None:
    """Serve until the unit is stopped."""
    IntakeHandler.folder = Path(sys.argv[1])
    ThreadingTCPServer.allow_reuse_address = True
    ThreadingTCPServer((sys.argv[2], int(sys.argv[3])), IntakeHandler).serve_forever()


if __name__ == "__main__":
    main()
