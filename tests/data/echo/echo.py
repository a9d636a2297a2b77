"""A service without HTTP. It speaks first, and returns its input only when that has ended."""

import os
import socket
from contextlib import suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer


class Echo(StreamRequestHandler):
    """Greets with the name of its host."""

    def handle(self) -> None:
        # Health checks leave without reading.
        with suppress(ConnectionError):
            self.wfile.write(f"{os.environ.get('NAME', socket.gethostname())}\n".encode())
            self.wfile.write(self.rfile.read())


if __name__ == "__main__":
    ThreadingTCPServer.allow_reuse_address = True
    ThreadingTCPServer((os.environ["HOST"], int(os.environ["PORT"])), Echo).serve_forever()
