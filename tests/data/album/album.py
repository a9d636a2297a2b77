"""An application that keeps an upload as sites do: a file in its folder, and a row in MySQL."""

import json
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pymysql  # type: ignore[import-untyped]

UPLOADS = Path("/var/lib/app-album/uploads")


def ask(statement: str, *values: str) -> list[str]:
    """Return the first column of the answer."""
    with pymysql.connect(
        host=os.environ["DB_HOST"],
        port=int(os.environ["DB_PORT"]),
        database=os.environ["DB_NAME"],
        user=os.environ["DB_USER"],
        password=os.environ["DB_PASSWORD"],
        ssl={"ca": os.environ["DB_SSL_CA"]},
        autocommit=True,
    ) as session:
        cursor = session.cursor()
        cursor.execute(statement, values)
        return [row[0] for row in cursor.fetchall()]


class Page(BaseHTTPRequestHandler):
    """PUT keeps a file, ``/all`` shows every file that the database knows; everything else is well."""

    def do_PUT(self) -> None:
        name = Path(self.path).name
        (UPLOADS / name).write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
        ask("CREATE TABLE IF NOT EXISTS uploads (name VARCHAR(64) PRIMARY KEY)")
        ask("REPLACE INTO uploads VALUES (%s)", name)
        self.answer(name)

    def do_GET(self) -> None:
        # With an empty database it is a fresh installation, as sites are.
        is_wanted = self.path == "/all" and ask("SHOW TABLES LIKE 'uploads'")
        names = ask("SELECT name FROM uploads") if is_wanted else []
        # After the loss of a site, the last rows may have no file.
        self.answer({name: (UPLOADS / name).read_text() for name in names if (UPLOADS / name).exists()})

    def answer(self, data: object) -> None:
        body = json.dumps(data).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Page).serve_forever()
