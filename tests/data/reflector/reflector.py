"""Answers as the query tells it to, and says in a header what it has received. index.php is the same in PHP."""

import hashlib
import json
import os
import time
from base64 import b64encode, urlsafe_b64decode
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs


class Handler(SimpleHTTPRequestHandler):
    """Files under /static/ come from Python's own file server, which knows only Last-Modified."""

    protocol_version = "HTTP/1.1"

    def __getattr__(self, name):
        if name.startswith("do_"):
            return self.reflect
        raise AttributeError(name)

    def do_GET(self):
        super().do_GET() if self.path.startswith("/static/") else self.reflect()

    def do_HEAD(self):
        super().do_HEAD() if self.path.startswith("/static/") else self.reflect()

    def end_headers(self):
        if self.path.startswith("/static/"):
            self.send_header("Cache-Control", "public, max-age=86400" + ", immutable" * ("immutable" in self.path))
        super().end_headers()

    def read_body(self):
        if "Transfer-Encoding" not in self.headers:
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:-2]
        self.rfile.readline()
        return body

    def reflect(self):
        recipe = json.loads(urlsafe_b64decode(parse_qs(self.path.partition("?")[2]).get("r", ["e30="])[0]))
        saw = {"method": self.command, "target": md5(self.path), "body": hashlib.md5(self.read_body()).hexdigest()}
        saw["headers"] = {name.lower(): md5(", ".join(self.headers.get_all(name))) for name in self.headers}
        if "mark" in recipe:
            print(f"received {recipe['mark']}", flush=True)
        if recipe.get("crash"):
            self.close_connection = True
            return
        status, headers = recipe.get("status", 200), recipe.get("headers", [["Content-Type", "text/plain"]])
        body = b"0123456789" * recipe.get("tens", 1) if "clock" not in recipe else b"%d" % time.time_ns()
        # Validators are compared as texts, as many applications do.
        etag = dict(headers).get("ETag")
        if etag and self.headers.get("If-Match", etag) != etag:
            status = 412
        elif etag and self.headers.get("If-None-Match") == etag:
            status = 304
        self.send_response(status)
        for name, value in (*headers, ("X-Saw", b64encode(json.dumps(saw).encode()).decode())):
            self.send_header(name, value)
        has_body = status not in (204, 304)
        if has_body:
            self.send_header(
                *(("Transfer-Encoding", "chunked") if "pieces" in recipe else ("Content-Length", len(body)))
            )
        self.end_headers()
        if not has_body or self.command == "HEAD":
            return
        if "pieces" not in recipe:
            self.wfile.write(body)
            return
        for pause_s in recipe["pieces"]:
            time.sleep(pause_s)
            self.wfile.write(b"%x\r\n%s\r\n" % (len(body), body))
        self.wfile.write(b"0\r\n\r\n")

    def log_message(self, *_):
        """Nobody reads it."""


def md5(text):
    return hashlib.md5(text.encode("latin-1")).hexdigest()[:8]


if __name__ == "__main__":
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
