"""A checkout application that stores orders in its database, and uploads as most applications do: without fsync."""

import importlib
import json
import os
import sys
import time
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

UPLOADS = Path(os.environ["UPLOADS"])
IS_MYSQL = os.environ["DATABASE_URL"].startswith("mysql:")


def connect() -> Any:
    """Open a session. Only the driver for the configured database has to be installed."""
    if not IS_MYSQL:
        return importlib.import_module("psycopg").connect(os.environ["DATABASE_URL"], connect_timeout=3)
    return importlib.import_module("pymysql").connect(
        host=os.environ["DB_HOST"],
        port=int(os.environ["DB_PORT"]),
        database=os.environ["DB_NAME"],
        user=os.environ["DB_USER"],
        password=os.environ["DB_PASSWORD"],
        ssl={"ca": os.environ["DB_SSL_CA"]},
        connect_timeout=3,
    )


def commit(statements: list[str]) -> list[str]:
    """Run statements as one transaction and return the first column of the last result."""
    with connect() as session:
        cursor = session.cursor()
        for statement in statements:
            cursor.execute(statement)
        rows = cursor.fetchall() if cursor.description else ()
        session.commit()
    return [str(row[0]) for row in rows]


def handle_request(verb: str, name: str, body: bytes) -> list[str]:
    """Perform a request. ``sql`` commits statements; ``write`` stores a file, and ``rename`` does so by renaming.

    ``digests`` lists the uploads, ``edition`` returns the release, and ``connections`` a setting of the database.
    """
    if verb == "digests":
        return [
            f"{path.name} {sha256(path.read_bytes()).hexdigest()}" for path in UPLOADS.iterdir() if not path.suffix
        ]
    if verb == "edition":
        return [Path("edition").read_text()]
    if verb == "connections":
        return commit(["SELECT @@max_connections" if IS_MYSQL else "SHOW max_connections"])
    if verb == "slots":
        return [] if IS_MYSQL else commit(["SELECT slot_name FROM pg_replication_slots WHERE NOT active"])
    if verb == "sql":
        return commit(json.loads(body))
    if verb == "write":
        (UPLOADS / name).write_bytes(body)
    else:
        partial_file = UPLOADS / f"{name}.part"
        partial_file.write_bytes(body)
        partial_file.rename(UPLOADS / name)
    return []


def run_shipping_worker() -> None:
    """Record a shipment for each new order, forever."""
    while True:
        try:
            commit(["INSERT INTO shipments SELECT name FROM orders EXCEPT SELECT name FROM shipments"])
        except Exception as error:
            print(repr(error), flush=True)
        time.sleep(2)


class TillHandler(BaseHTTPRequestHandler):
    """Handles POST ``/VERB/NAME``, and answers every GET as a health check."""

    def do_POST(self) -> None:
        """Perform the request, and acknowledge it only afterwards."""
        verb, _, name = self.path.strip("/").partition("/")
        try:
            result = handle_request(verb, name, self.rfile.read(int(self.headers["Content-Length"])))
        except Exception as error:
            self.answer(500, repr(error))
        else:
            self.answer(200, result)

    def do_GET(self) -> None:
        """Answer a health check."""
        self.answer(200, "ok")

    def answer(self, status: int, data: object) -> None:
        """Send JSON."""
        body = json.dumps(data).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_args: Any) -> None:
        """Suppress the access log, so that the journal shows only errors."""


if __name__ == "__main__":
    if sys.argv[1:] == ["ship"]:
        run_shipping_worker()
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), TillHandler).serve_forever()
