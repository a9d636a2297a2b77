"""An application whose pages tell which request made them, and for whom. The query gives status and headers."""

import itertools
import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

NUMBERS = itertools.count()
CREDENTIALS = ("Cookie", "Authorization", "X-Api-Key")


class Page(BaseHTTPRequestHandler):
    """Answers with a serial number and the visitor's credentials."""

    # One write: a health check hangs up after the head.
    wbufsize = -1

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        if url.path == "/slow":
            time.sleep(0.5)
        is_deleted = Path(os.environ["STATE_DIRECTORY"], f"deleted-{url.path[1:]}").exists()
        body = " ".join([str(next(NUMBERS)), *(self.headers[name] for name in CREDENTIALS if name in self.headers)])
        self.send_response(404 if is_deleted else 200)
        headers = {"Content-Type": "text/html", "Content-Length": str(len(body)), **dict(parse_qsl(url.query))}
        for name, text in headers.items():
            self.send_header(name, text)
        self.end_headers()
        self.wfile.write(body.encode())


if __name__ == "__main__":
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Page).serve_forever()
