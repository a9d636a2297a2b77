# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""What the programs share: Patroni's API, waiting, and PostgreSQL's own words."""

import json
import re
import ssl
import time
import urllib.request
from collections.abc import Callable, Iterable, Mapping
from typing import Any

# Of a server that is told to stop, each session says so as well.
_REASON = re.compile(r"\b(?:FATAL|PANIC|HINT):  (?!terminating |the database system is )(.+)")


class LateError(Exception):
    """What was waited for did not come; the message says what."""


class Api:
    """Patroni's API on one host; errors are those of urllib. ``tls``: the folder of the certificates."""

    def __init__(self, url: str, tls: str) -> None:
        self.url, self.tls = url, tls
        context = ssl.create_default_context(cafile=f"{tls}/ca.crt")
        context.load_cert_chain(f"{tls}/api/host.crt", f"{tls}/api/host.key")
        self.open = urllib.request.build_opener(urllib.request.HTTPSHandler(context=context)).open

    def ask(self, path: str, method: str = "GET", body: object = None, timeout: float = 5) -> Any:
        """Return the answer, as data if it is JSON."""
        data = None if body is None else json.dumps(body).encode()
        kind = {"Content-Type": "application/json"}
        request = urllib.request.Request(self.url + path, data, kind, method=method)  # noqa: S310
        with self.open(request, timeout=timeout) as answer:
            text = answer.read().decode()
        try:
            return json.loads(text)
        except ValueError:
            return text

    def try_to_ask(self, path: str) -> Any:
        """Return the answer, and nothing when there is none."""
        try:
            return self.ask(path)
        except (OSError, ValueError):
            return {}


def is_up(api: Api) -> bool:
    """Tell whether PostgreSQL runs on the host of the API, in a cluster that has a leader."""
    members = api.try_to_ask("/cluster").get("members", [])
    led = any(leads(each) for each in members)
    return led and is_running(api)


def leads(member: Mapping[str, Any]) -> bool:
    """Tell whether a member is a leader that runs; at a standby site, one that streams from the other site."""
    return (member["role"], member["state"]) in (("leader", "running"), ("standby_leader", "streaming"))


def is_running(api: Api) -> bool:
    """Tell whether PostgreSQL runs on the host of the API."""
    return api.try_to_ask("/patroni").get("state") in ("running", "streaming")


def leader_of(members: Iterable[Mapping[str, Any]]) -> str | None:
    """Return the name of the leader among members."""
    return next((each["name"] for each in members if each["role"] == "leader"), None)


def wait_until(what: str, condition: Callable[[], bool], limit_s: float) -> None:
    """Wait for a condition. Raises LateError."""
    until = time.monotonic() + limit_s
    while not condition():
        if time.monotonic() > until:
            raise LateError(f"waited {limit_s:.0f} s in vain until {what}")
        time.sleep(0.25)


def reasons(log: str) -> str:
    """Return why PostgreSQL gave up, in its own words; "" when its log has none."""
    return "; ".join(dict.fromkeys(_REASON.findall(log)))
