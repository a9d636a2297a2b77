"""An application that calls whatever it is told to, and says whether that worked.

caller.py                    serves /TARGET/TARGET/…
caller.py call TARGET…       a target is tcp,ADDRESS,PORT or udp,ADDRESS,PORT
caller.py hold TARGET        keeps sending on one connection, until that fails
caller.py insist TARGET      calls again and again
"""

import os
import socket
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def connect(target):
    protocol, address, port = target.split(",")
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    link = socket.socket(family, socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM)
    link.settimeout(5)
    link.connect((address, int(port)))
    link.send(b"charge\n")
    return link


def call(target):
    try:
        connect(target).close()
    except TimeoutError:
        return "hangs"
    except OSError:
        return "refused"
    return "reached"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(" ".join(call(target) for target in self.path.split("/") if "," in target).encode())


if len(sys.argv) == 1:
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
elif sys.argv[1] == "call":
    print(*map(call, sys.argv[2:]))
elif sys.argv[1] == "hold":
    held = connect(sys.argv[2])
    while held.send(b"more\n"):
        time.sleep(0.2)
else:
    while call(sys.argv[2]):
        time.sleep(0.002)
