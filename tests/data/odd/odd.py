"""An application with the habits of real ones: long silences, large cookies, only one name, HTTP/1.0."""

import base64
import hashlib
import json
import os
import time
from collections.abc import Iterable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

ONLY_HOST = os.environ["ONLY_HOST"]
MAGIC = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


class Handler(BaseHTTPRequestHandler):
    """Answers end when their connection does, and say neither how long they are nor what they hold."""

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        if self.headers.get("Host") != ONLY_HOST:
            self.answer(400, [b"unknown host\n"])
        elif path == "/login":
            self.answer(200, [b"welcome\n"], ("Set-Cookie", "session=" + "x" * int(query)))
        elif path == "/who":
            self.answer(200, [json.dumps(dict(self.headers)).encode()])
        elif path == "/files":
            # What it says about itself is asked for; the text is another one each time.
            headers = (("Content-Type", "text/css"), ("Cache-Control", query.replace("+", " ")))
            self.answer(200, [b"%d\n" % time.monotonic_ns()], *headers)
        elif path == "/events":
            self.answer(200, pings(query))
        elif path == "/late":
            time.sleep(float(query))
            self.answer(200, [b"late\n"])
        elif path == "/big":
            self.answer(200, (bytes(2**20) for _ in range(int(query))))
        elif path == "/chat":
            self.echo_messages()
        else:
            self.answer(200, [b"ok\n"])

    def do_POST(self) -> None:
        size = int(self.headers["Content-Length"])
        self.answer(200, [b"%d" % len(self.rfile.read(size))])

    def answer(self, status: int, chunks: Iterable[bytes], *headers: tuple[str, str]) -> None:
        self.send_response(status)
        for header in headers:
            self.send_header(*header)
        self.end_headers()
        for chunk in chunks:
            self.wfile.write(chunk)

    def echo_messages(self) -> None:
        """Speak as much of WebSocket as is needed to repeat short texts."""
        self.protocol_version = "HTTP/1.1"
        digest = hashlib.sha1((self.headers["Sec-WebSocket-Key"] + MAGIC).encode()).digest()
        accepted = ("Sec-WebSocket-Accept", base64.b64encode(digest).decode())
        self.answer(101, (), ("Upgrade", "websocket"), ("Connection", "Upgrade"), accepted)
        while head := self.rfile.read(2):
            mask, text = self.rfile.read(4), self.rfile.read(head[1] & 127)
            self.wfile.write(bytes([head[0], len(text)]) + bytes(each ^ mask[at % 4] for at, each in enumerate(text)))


def pings(pauses: str) -> Iterator[bytes]:
    for pause_s in pauses.split(","):
        time.sleep(float(pause_s))
        yield b"ping\n"


if __name__ == "__main__":
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
