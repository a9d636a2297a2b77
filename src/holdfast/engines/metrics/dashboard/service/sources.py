"""Clients for the console's data sources: metrics, alerts and logs."""

import base64
import json
import math
import ssl
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from itertools import chain
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlencode

from holdfast.engines.metrics.silences import JsonObject, find_notes, make_note

from .history import Curve, ServerView

# The timeout for connecting is short, so that a dead server is skipped quickly. The timeout for the answer is longer,
# because a query may read much data.
CONNECT_TIMEOUT_S, ANSWER_TIMEOUT_S = 2.0, 10.0
FORM_HEADERS = {"Content-Type": "application/x-www-form-urlencoded"}
# A query to all servers leaves out for this long one that was unreachable, so that it does not wait for it each time.
RETRY_AFTER_S = 20.0

# The labels of a series, and its present value.
Sample = tuple[dict[str, str], float]
T = TypeVar("T")


class SourceUnavailableError(Exception):
    """No server of a data source answered successfully. The message has the reason for each server."""


class Sources:
    """Queries metrics, alerts and logs. Each query tries the servers of its source in turn until one answers."""

    def __init__(self, settings: Mapping[str, Any], folder: Path) -> None:
        self.settings = settings
        self._tls = ssl.create_default_context(cafile=str(folder / "ca.crt"))
        self._tls.load_cert_chain(folder / "client.pem")
        # When each server was found unreachable, on the monotonic clock. These servers are tried last.
        self._unreachable: dict[str, float] = {}
        # By selector and server.
        self._views: dict[str, dict[str, ServerView]] = {}
        self._views_lock = threading.Lock()

    def samples(self, expression: str) -> list[Sample]:
        """Evaluate a PromQL expression now; return each series' labels and value. Raises SourceUnavailableError."""
        # The setting "figures" lists the servers that store metrics.
        result = self._query_metrics(self.settings["figures"], "query", query=expression)
        samples = ((series["metric"], float(series["value"][1])) for series in result)
        return [sample for sample in samples if math.isfinite(sample[1])]

    def curves(self, expression: str, begin_s: float, end_s: float, step_s: float) -> list[Curve]:
        """Return the series of a PromQL range query. Raises SourceUnavailableError.

        A server lacks the time when it was down, and its rates around that time are too low. So the highest value
        of all servers counts.
        """
        params = {"query": expression, "start": begin_s, "end": end_s, "step": step_s}
        answers = self._ask_each("figures", lambda server: self._query_curves(server, "query_range", **params))
        merged: dict[tuple[tuple[str, str], ...], dict[float, float]] = {}
        for labels, points in chain(*answers.values()):
            known = merged.setdefault(tuple(sorted(labels.items())), {})
            known |= {time_s: max(value, known.get(time_s, value)) for time_s, value in points}
        return [(dict(labels), sorted(points.items())) for labels, points in merged.items() if points]

    def views(self, selector: str) -> tuple[list[Curve], list[str]]:
        """Return the curves of every server's `ServerView` of some series, and the hosts whose view is missing.

        For a server that does not answer, its earlier answers count. Raises SourceUnavailableError if none answers.
        """

        def catch_up(server: str) -> None:
            views[server].catch_up(lambda query: self._query_curves(server, "query", query=query))

        with self._views_lock:
            views = self._views.setdefault(
                selector, {server: ServerView(selector) for server in self.settings["figures"]}
            )
            current = self._ask_each("figures", catch_up)
            curves = {server: view.curves(server in current) for server, view in views.items()}
        missing_hosts = [server.partition(":")[0] for server in views if server not in current and not curves[server]]
        return list(chain(*curves.values())), missing_hosts

    def pending_alerts(self) -> list[dict[str, Any]]:
        """Return the alerts whose condition has not yet held long enough. Raises SourceUnavailableError."""
        answer = json.loads(self._request(self.settings["figures"], "GET", "/api/v1/alerts", "", {}))
        return [alert for alert in answer["data"]["alerts"] if alert["state"] == "pending"]

    def alerts(self) -> list[dict[str, Any]]:
        """Return the active alerts, including acknowledged ones. Raises SourceUnavailableError."""
        receiver = self.settings["receiver"]
        path = f"alerts?active=true&inhibited=false&receiver={receiver}"
        active_alerts: list[dict[str, Any]] = self._ask_alertmanager(path)
        return active_alerts

    def silences(self) -> list[JsonObject]:
        """Return all silences, including notes. Raises SourceUnavailableError."""
        return list(self._ask_alertmanager("silences"))

    def add_note(self, kind: str, labels: Mapping[str, str], user: str) -> None:
        """Store a note of `metrics/silences.py`. Raises SourceUnavailableError if no server has accepted it."""
        note, headers = json.dumps(make_note(kind, labels, user)), {"Content-Type": "application/json"}
        # The servers would tell each other, but too late for the next request.
        self._ask_each("alerts", lambda server: self._request([server], "POST", "/api/v2/silences", note, headers))

    def remove_notes(self, kind: str, labels: Mapping[str, str]) -> None:
        """Remove the notes of one kind about ``labels``. Raises SourceUnavailableError if no server has done so."""

        def remove(server: str) -> None:
            silences = json.loads(self._request([server], "GET", "/api/v2/silences", "", {}))
            for note_labels, note in find_notes(kind, silences):
                if note_labels == labels:
                    self._request([server], "DELETE", f"/api/v2/silence/{note['id']}", "", {})

        self._ask_each("alerts", remove)

    def log_lines(self, query: str) -> list[dict[str, Any]]:
        """Return the rows of a LogsQL query, which must limit their number. Raises SourceUnavailableError."""
        logs = self.settings["logs"]
        if not logs:
            return []
        login = f"{logs['user']}:{self.settings['log_password']}"
        headers = {**FORM_HEADERS, "Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
        text = self._request(logs["servers"], "POST", "/select/logsql/query", urlencode({"query": query}), headers)
        # splitlines() would also split at other characters, which a log message may contain.
        return [json.loads(line) for line in text.split("\n") if line]

    def _query_metrics(self, servers: Iterable[str], endpoint: str, **params: object) -> list[Any]:
        text = self._request(servers, "POST", f"/api/v1/{endpoint}", urlencode(params), FORM_HEADERS)
        result: list[Any] = json.loads(text)["data"]["result"]
        return result

    def _query_curves(self, server: str, endpoint: str, **params: object) -> list[Curve]:
        return [
            (series["metric"], [(at_s, float(text)) for at_s, text in series["values"] if math.isfinite(float(text))])
            for series in self._query_metrics([server], endpoint, **params)
        ]

    def _ask_each(self, source: str, ask: Callable[[str], T]) -> dict[str, T]:
        """Return the answer of each server of a source that gives one. Raises SourceUnavailableError if none does."""
        answers: dict[str, T] = {}
        reasons = []
        for server in sorted(self.settings[source], key=lambda server: server in self._unreachable):
            if answers and time.monotonic() - self._unreachable.get(server, -math.inf) < RETRY_AFTER_S:
                continue
            try:
                answers[server] = ask(server)
            except SourceUnavailableError as error:
                reasons.append(str(error))
        if not answers:
            raise SourceUnavailableError("; ".join(reasons))
        return answers

    def _ask_alertmanager(self, path: str) -> Any:
        return json.loads(self._request(self.settings["alerts"], "GET", f"/api/v2/{path}", "", {}))

    def _request(self, servers: Iterable[str], method: str, path: str, body: str, headers: Mapping[str, str]) -> str:
        reasons = []
        for server in sorted(servers, key=lambda server: server in self._unreachable):
            connection = HTTPSConnection(server, timeout=CONNECT_TIMEOUT_S, context=self._tls)
            try:
                connection.connect()
                connection.sock.settimeout(ANSWER_TIMEOUT_S)
                self._unreachable.pop(server, None)
                connection.request(method, path, body or None, dict(headers))
                response = connection.getresponse()
                text = response.read().decode()
                if response.status == HTTPStatus.OK:
                    return text
                reasons.append(f"{server}: {response.status} {text[:300]}")
            except (OSError, HTTPException) as error:
                self._unreachable[server] = time.monotonic()
                reasons.append(f"{server}: {error}")
            finally:
                connection.close()
        raise SourceUnavailableError("; ".join(reasons))
