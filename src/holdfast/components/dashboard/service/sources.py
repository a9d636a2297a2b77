"""What the page shows, from those who know it: metrics, alerts and log lines."""

import base64
import json
import ssl
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

# A dead server does not answer at all; one that is there may have much to read.
CONNECT_TIMEOUT_S, TIMEOUT_S = 2.0, 10.0
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


class SilentError(Exception):
    """Nobody of those who know answers; the message says why."""


class Sources:
    """The servers that know, each kind in the order in which they are asked."""

    def __init__(self, settings: Mapping[str, Any], folder: Path) -> None:
        self.settings = settings
        self._tls = ssl.create_default_context(cafile=str(folder / "ca.crt"))
        self._tls.load_cert_chain(folder / "client.pem")
        # Who did not answer the last time is asked last.
        self._silent: set[str] = set()

    def samples(self, expression: str) -> list[tuple[dict[str, str], float]]:
        """Return what an expression in PromQL gives now: labels and a number each. Raises SilentError."""
        found = self._metrics("query", query=expression)
        return [(each["metric"], float(each["value"][1])) for each in found]

    def curves(
        self, expression: str, begin_s: float, end_s: float, step_s: float
    ) -> list[tuple[dict[str, str], list[tuple[float, float]]]]:
        """Return what it gave over a time: labels and points each. Raises SilentError."""
        found = self._metrics("query_range", query=expression, start=begin_s, end=end_s, step=step_s)
        return [(each["metric"], [(at, float(number)) for at, number in each["values"]]) for each in found]

    def alerts(self) -> list[dict[str, Any]]:
        """Return the alerts in force, acknowledged ones too. Raises SilentError."""
        receiver = self.settings["receiver"]
        path = f"alerts?active=true&inhibited=false&receiver={receiver}"
        found: list[dict[str, Any]] = self._alertmanager("GET", path)
        return found

    def acknowledge(self, labels: Mapping[str, str], user: str, begin: str, end: str) -> None:
        """Have nobody told of an alert again until a time. Raises SilentError."""
        matchers = [{"name": name, "value": text, "isRegex": False, "isEqual": True} for name, text in labels.items()]
        silence = {"matchers": matchers, "startsAt": begin, "endsAt": end, "createdBy": user, "comment": "seen"}
        self._alertmanager("POST", "silences", json.dumps(silence))

    def lines(self, query: str, most: int) -> list[dict[str, Any]]:
        """Return the newest log lines that meet a query in LogsQL, the oldest first. Raises SilentError."""
        logs = self.settings["logs"]
        if not logs:
            return []
        login = f"{logs['user']}:{self.settings['log_password']}"
        headers = {**FORM, "Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
        body = urlencode({"query": query, "limit": most})
        text = self._ask(logs["servers"], "POST", "/select/logsql/query", body, headers)
        # Texts may have other signs that end a line in Python's eyes.
        return sorted(map(json.loads, filter(None, text.split("\n"))), key=lambda each: str(each["_time"]))

    def _metrics(self, question: str, **words: object) -> list[Any]:
        text = self._ask(self.settings["figures"], "POST", f"/api/v1/{question}", urlencode(words), FORM)
        found: list[Any] = json.loads(text)["data"]["result"]
        return found

    def _alertmanager(self, method: str, path: str, body: str = "") -> Any:
        headers = {"Content-Type": "application/json"}
        return json.loads(self._ask(self.settings["alerts"], method, f"/api/v2/{path}", body, headers))

    def _ask(self, servers: Iterable[str], method: str, path: str, body: str, headers: Mapping[str, str]) -> str:
        reasons = []
        for server in sorted(servers, key=self._silent.__contains__):
            connection = HTTPSConnection(server, timeout=CONNECT_TIMEOUT_S, context=self._tls)
            try:
                connection.connect()
                connection.sock.settimeout(TIMEOUT_S)
                self._silent.discard(server)
                connection.request(method, path, body or None, dict(headers))
                answer = connection.getresponse()
                text = answer.read().decode()
                if answer.status == HTTPStatus.OK:
                    return text
                reasons.append(f"{server}: {answer.status} {text[:300]}")
            except (OSError, HTTPException) as error:
                self._silent.add(server)
                reasons.append(f"{server}: {error}")
            finally:
                connection.close()
        raise SilentError("; ".join(reasons))
