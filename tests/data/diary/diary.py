"""An application that must not run twice. It appends the time to a file of its own, and ignores all errors."""

import os
import socket
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

DIARY = Path(f"/var/lib/app/pages/{time.time():.3f}-{socket.gethostname()}")
VERSION = "one"


def keep_writing() -> None:
    # Like a program that recovers its data, write to the predecessor's file first. Nothing may follow this line.
    with suppress(OSError, ValueError), max(DIARY.parent.iterdir()).open("a") as previous_diary:
        previous_diary.write("closed\n")
    while True:
        with suppress(OSError), DIARY.open("ab", buffering=0) as diary:
            while True:
                diary.write(f"{time.time():.3f}\n".encode())
                time.sleep(0.02)
        time.sleep(0.02)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = f"{socket.gethostname()} {VERSION}".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        # The program does not handle SIGTERM, so only a drain saves the requests in progress.
        time.sleep(0.2)
        self.do_GET()

    def log_message(self, *_: object) -> None:
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 512


threading.Thread(target=keep_writing, daemon=True).start()
Server((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
