"""A web server that exits at once on SIGTERM, unless WAITS_FOR_STREAMS is set."""

import os
import signal
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        if self.path == "/crash":
            os._exit(1)
        if self.path == "/stream":
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: hello\n\n")
            self.rfile.read()
            return
        if self.path.startswith("/export/"):
            self.wfile.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")
            for _ in range(int(self.path.rpartition("/")[2])):
                self.wfile.write(b"row\n")
                time.sleep(1)
            self.close_connection = True
            return
        if self.path.startswith("/slow/"):
            time.sleep(int(self.path.rpartition("/")[2]))
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    def do_POST(self):
        self.do_GET()

    def log_message(self, *_):
        pass


server = ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler)
if "WAITS_FOR_STREAMS" in os.environ:
    server.daemon_threads = False
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
with server:
    server.serve_forever(0.1)
