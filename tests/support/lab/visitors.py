"""Visitors of any site, in threads of their own: they ask for a page again and again, each on a new connection."""

import socket
import ssl
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

THREADS = 4


@contextmanager
def visitors(address: str, name: str, authority: Path, per_s: float = 50.0) -> Iterator[Counter[str]]:
    """Have a page asked for while the block runs; yields how often each answer came: a status, or what went wrong."""
    context, answers, over = ssl.create_default_context(cafile=authority), Counter[str](), threading.Event()
    request = f"GET / HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\n\r\n".encode()

    def visit() -> str:
        try:
            with (
                socket.create_connection((address, 443), timeout=10) as line,
                context.wrap_socket(line, server_hostname=name) as page,
            ):
                page.sendall(request)
                answer = b""
                while piece := page.recv(65536):
                    answer += piece
        except OSError as error:
            return repr(error)
        return answer.partition(b"\r\n")[0].decode() or "no answer"

    def stay() -> None:
        while not over.is_set():
            begun_s = time.monotonic()
            answers[visit()] += 1
            over.wait(max(THREADS / per_s - (time.monotonic() - begun_s), 0))

    threads = [threading.Thread(target=stay) for _ in range(THREADS)]
    for thread in threads:
        thread.start()
    try:
        yield answers
    finally:
        over.set()
        for thread in threads:
            thread.join()
