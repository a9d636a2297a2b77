"""Visitors who arrive at a fixed rate and never retry, and a count of what they saw."""

import re
import ssl
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPException, HTTPSConnection
from itertools import count, cycle
from uuid import uuid4

GIVE_UP_S, MAX_WAITING = 30.0, 400
NOTES = (("GET", "/"), ("GET", "/"), ("POST", "/"))
# What is counted is answers; that the certificate is good is tested elsewhere.
_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
_TLS.check_hostname, _TLS.verify_mode = False, ssl.CERT_NONE


@dataclass(frozen=True, slots=True)
class Application:
    """An application at NAME.example.org. Visitors send its ``requests``, each a method and a path, in turn.

    A POST saves a note, and its body is ``form`` followed by that note. The page ``notes_path`` shows all notes.
    """

    name: str
    requests: tuple[tuple[str, str], ...] = NOTES
    per_s: float = 15.0
    notes_path: str = "/all"
    form: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Visit:
    """One request. ``note`` is what a POST saves, and ``status`` is 0 without an answer."""

    application: str
    method: str
    note: str
    status: int
    began_s: float
    ended_s: float

    @property
    def failed(self) -> bool:
        """Whether the visitor saw an error."""
        return not 200 <= self.status < 400


def ask(address: str, name: str, path: str, method: str = "GET", body: str = "", **headers: str) -> tuple[int, str]:
    """Send one request on a new connection, and return the status and the body; 0 and the error without an answer."""
    try:
        with closing(HTTPSConnection(address, context=_TLS, timeout=GIVE_UP_S)) as connection:
            connection.request(method, path, body or None, {"Host": f"{name}.example.org", **headers})
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace")
    except (OSError, HTTPException) as error:
        return 0, repr(error)


@contextmanager
def visiting(address: str, applications: Sequence[Application]) -> Iterator[list[Visit]]:
    """Visit the applications while the block runs. The list is complete after the block."""
    visits: list[Visit] = []
    is_over, first_s = threading.Event(), time.monotonic()

    def visit(application: Application, method: str, path: str) -> None:
        note, began_s = uuid4().hex if method == "POST" else "", time.monotonic()
        body = note and application.form + note
        status, _ = ask(address, application.name, path, method, body, **application.headers)
        visits.append(Visit(application.name, method, note, status, began_s, time.monotonic()))

    def send_visitors(application: Application) -> None:
        with ThreadPoolExecutor(MAX_WAITING) as visitors:
            for number, request in zip(count(), cycle(application.requests)):
                if is_over.wait(first_s + number / application.per_s - time.monotonic()):
                    return
                visitors.submit(visit, application, *request)

    with ThreadPoolExecutor(len(applications)) as senders:
        for application in applications:
            senders.submit(send_visitors, application)
        try:
            yield visits
        finally:
            is_over.set()


def count_lost_and_doubled(address: str, application: Application, visits: Sequence[Visit]) -> tuple[int, int]:
    """Return how many acknowledged notes an application lacks, and how many notes it has twice. Raises OSError."""
    # Each worker may have a dead connection, which costs it one request.
    name = application.name
    answers = (ask(address, name, application.notes_path, **application.headers) for _ in range(20))
    if (text := next((text for status, text in answers if status == 200), None)) is None:
        raise OSError(f"{name} does not list its notes")
    stored = Counter(re.findall(r"[0-9a-f]{32}", text))
    writes = [visit for visit in visits if visit.application == name and visit.note]
    lost_count = sum(not visit.failed and not stored[visit.note] for visit in writes)
    return lost_count, sum(stored[visit.note] > 1 for visit in writes)
