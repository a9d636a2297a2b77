"""Clients for the console's data sources: metrics, alerts and logs."""

import base64
import json
import ssl
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from holdfast.engines.metrics.silences import JsonObject, make_note

# The timeout for connecting is short, so that a dead server is skipped quickly. The timeout for the answer is longer,
# because a query may read much data.
CONNECT_TIMEOUT_S, ANSWER_TIMEOUT_S = 2.0, 10.0
FORM_HEADERS = {"Content-Type": "application/x-www-form-urlencoded"}


class SourceUnavailableError(Exception):
    """No server of a data source answered successfully. The message has the reason for each server."""


class Sources:
    """Queries metrics, alerts and logs. Each query tries the servers of its source in turn until one answers."""

    def __init__(self, settings: Mapping[str, Any], folder: Path) -> None:
        self.settings = settings
        self._tls = ssl.create_default_context(cafile=str(folder / "ca.crt"))
        self._tls.load_cert_chain(folder / "client.pem")
        # Servers that were unreachable last time are tried last.
        self._unreachable: set[str] = set()

    def samples(self, expression: str) -> list[tuple[dict[str, str], float]]:
        """Evaluate a PromQL expression now; return each series' labels and value. Raises SourceUnavailableError."""
        result = self._query_metrics("query", query=expression)
        return [(series["metric"], float(series["value"][1])) for series in result]

    def curves(
        self, expression: str, begin_s: float, end_s: float, step_s: float
    ) -> list[tuple[dict[str, str], list[tuple[float, float]]]]:
        """Return each series' labels and points for a PromQL range query. Raises SourceUnavailableError."""
        result = self._query_metrics("query_range", query=expression, start=begin_s, end=end_s, step=step_s)
        return [
            (series["metric"], [(time_s, float(number)) for time_s, number in series["values"]]) for series in result
        ]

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
        note, servers, reasons = json.dumps(make_note(kind, labels, user)), self.settings["alerts"], []
        # The servers would tell each other, but too late for the next request.
        for server in servers:
            try:
                self._request([server], "POST", "/api/v2/silences", note, {"Content-Type": "application/json"})
            except SourceUnavailableError as error:
                reasons.append(str(error))
        if len(reasons) == len(servers):
            raise SourceUnavailableError("; ".join(reasons))

    def log_lines(self, query: str, limit: int) -> list[dict[str, Any]]:
        """Return the newest log lines that match a LogsQL query, oldest first. Raises SourceUnavailableError."""
        logs = self.settings["logs"]
        if not logs:
            return []
        login = f"{logs['user']}:{self.settings['log_password']}"
        headers = {**FORM_HEADERS, "Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
        body = urlencode({"query": query, "limit": limit})
        text = self._request(logs["servers"], "POST", "/select/logsql/query", body, headers)
        # splitlines() would also split at other characters, which a log message may contain.
        entries = [json.loads(line) for line in text.split("\n") if line]
        return sorted(entries, key=lambda entry: str(entry["_time"]))

    def _query_metrics(self, endpoint: str, **params: object) -> list[Any]:
        # The setting "figures" lists the servers that store metrics.
        text = self._request(self.settings["figures"], "POST", f"/api/v1/{endpoint}", urlencode(params), FORM_HEADERS)
        result: list[Any] = json.loads(text)["data"]["result"]
        return result

    def _ask_alertmanager(self, path: str) -> Any:
        return json.loads(self._request(self.settings["alerts"], "GET", f"/api/v2/{path}", "", {}))

    def _request(self, servers: Iterable[str], method: str, path: str, body: str, headers: Mapping[str, str]) -> str:
        reasons = []
        for server in sorted(servers, key=lambda server: server in self._unreachable):
            connection = HTTPSConnection(server, timeout=CONNECT_TIMEOUT_S, context=self._tls)
            try:
                connection.connect()
                connection.sock.settimeout(ANSWER_TIMEOUT_S)
                self._unreachable.discard(server)
                connection.request(method, path, body or None, dict(headers))
                response = connection.getresponse()
                text = response.read().decode()
                if response.status == HTTPStatus.OK:
                    return text
                reasons.append(f"{server}: {response.status} {text[:300]}")
            except (OSError, HTTPException) as error:
                self._unreachable.add(server)
                reasons.append(f"{server}: {error}")
            finally:
                connection.close()
        raise SourceUnavailableError("; ".join(reasons))
