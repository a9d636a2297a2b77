"""An application that tells every visitor where it runs, and what it was told."""

import json
import os
import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


class Page(BaseHTTPRequestHandler):
    """Answers with the headers of the request, and the size of its body."""

    def do_GET(self) -> None:
        size = len(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        headers = {name.lower(): text for name, text in self.headers.items()}
        body = json.dumps(headers | {"server": socket.gethostname(), "size": size, "path": self.path}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def do_PUT(self) -> None:
        """Keep an upload, where there is a folder for it."""
        body = self.rfile.read(int(self.headers["Content-Length"]))
        Path("/var/lib/app/uploads", Path(self.path).name).write_bytes(body)
        self.send_response(204)
        self.end_headers()


if __name__ == "__main__":
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Page).serve_forever()
