"""The simulated API's server, in the provider's namespace: `python -m holdfast.testing.lab.api.server LAB`.

The server stops with the lab. It logs each request and each move of a floating address to the lab's
`api.log`. API tokens are not logged.
"""

import json
import socket
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer, ThreadingMixIn
from urllib.parse import parse_qs, urlsplit

from holdfast.core.contract.probes import parse_json_object
from holdfast.host import records
from holdfast.testing.lab import provider_rules
from holdfast.testing.lab.api import digitalocean, generic, hetzner
from holdfast.testing.lab.api.cloud import LATENCY_S, Cloud, Move, Request, Response
from holdfast.testing.lab.computer import LABS, run
from holdfast.testing.lab.plan import LabPlan, Topology
from holdfast.testing.lab.topology import METADATA_ADDRESS

PLAN_FILE, LOG_FILE = "plan.json", "api.log"
# The outcome that is logged for a completed move.
MOVED = "moved"
POLL_S = 0.05
API_HANDLERS: dict[Topology, Callable[[Cloud, Request], Response]] = {
    Topology.ROUTED: hetzner.handle_request,
    Topology.ANCHOR: digitalocean.handle_request,
    Topology.NAT: generic.handle_request,
    Topology.PUBLIC: generic.handle_request,
}


@dataclass(frozen=True, slots=True)
class Event:
    """One line of the API log. ``at_s`` is on the monotonic clock.

    For a request, ``what`` is its method and path, and ``outcome`` its HTTP status. For a completed move, ``what`` is
    the address, and ``outcome`` is `MOVED`.
    """

    at_s: float
    host: str
    what: str
    outcome: str


def read_events(lab: str) -> list[Event]:
    """Return the requests and moves in a lab's API log."""
    log = LABS / lab / LOG_FILE
    return [Event(**json.loads(line)) for line in log.read_text().splitlines()] if log.exists() else []


def is_listening() -> bool:
    """Return whether the API in the current network namespace accepts connections."""
    with socket.socket() as probe:
        return probe.connect_ex((METADATA_ADDRESS, 80)) == 0


class ApiServer(ThreadingMixIn, TCPServer):
    """The API server of one lab.

    It does not derive from HTTPServer, because that class would block on a DNS lookup of the server's own name.
    """

    allow_reuse_address = daemon_threads = True

    def __init__(self, lab: str) -> None:
        super().__init__((METADATA_ADDRESS, 80), Handler)
        self._lab_dir, self._lock = LABS / lab, threading.Lock()
        self._cloud = Cloud(self._read_plan(), self._reroute)

    def answer(self, request: Request) -> Response:
        """Answer a request after the simulated latency."""
        received_s = time.monotonic()
        # Requests without a token go to the metadata service, which is local and fast.
        time.sleep(LATENCY_S if request.token else 0)
        with self._lock:
            # Read the plan again, because machines may have been added.
            plan = self._cloud.plan = self._read_plan()
            api_handler, sender = API_HANDLERS.get(plan.topology), self._cloud.find_sender(request)
            response = api_handler(self._cloud, request) if api_handler else Response(404, "this network has no API")
            sender_name = sender.name if sender else request.sender
            self._log_event(Event(received_s, sender_name, f"{request.method} {request.path}", str(response.status)))
        return response

    def service_actions(self) -> None:
        """Complete the moves that are due. Called between requests, and every `POLL_S`."""
        with self._lock:
            self._cloud.finish_moves()

    def _read_plan(self) -> LabPlan:
        return records.parse(LabPlan, (self._lab_dir / PLAN_FILE).read_text())

    def _reroute(self, move: Move) -> None:
        argv, stdin = provider_rules.floating_move_command(self._cloud.plan, move.address, move.machine)
        run(argv, stdin)
        self._log_event(Event(time.monotonic(), move.machine.name, move.address, MOVED))

    def _log_event(self, event: Event) -> None:
        with (self._lab_dir / LOG_FILE).open("a") as log:
            print(json.dumps(asdict(event)), file=log)


class Handler(BaseHTTPRequestHandler):
    """One connection to the API."""

    server: ApiServer

    def respond(self) -> None:
        """Read the request, and send its response."""
        url = urlsplit(self.path)
        scheme, _, token = self.headers.get("Authorization", "").partition(" ")
        body = parse_json_object(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        token = token if scheme == "Bearer" else ""
        request = Request(self.command, url.path, self.client_address[0], token, parse_qs(url.query), body)
        response = self.server.answer(request)
        text = response.body if isinstance(response.body, str) else json.dumps(response.body)
        content_type = "text/plain" if isinstance(response.body, str) else "application/json"
        self.send_response(response.status)
        headers = response.headers | {"Content-Type": content_type, "Content-Length": str(len(text))}
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text.encode())

    do_GET = do_POST = do_PUT = respond


if __name__ == "__main__":
    ApiServer(sys.argv[1]).serve_forever(POLL_S)
