"""Patroni's REST API, and what its answers mean."""

import json
import urllib.error
import urllib.request
from collections.abc import Iterable, Mapping
from typing import Any

from holdfast.host import peers

# An answer of Patroni's, or its dynamic configuration.
Json = Mapping[str, Any]
# Any PATCH of the configuration wakes Patroni's loop; removing a key that is not there changes nothing.
WAKE_UP = {"holdfast": None}
# Once woken, the loop has run within this time, and does not run again before its loop_wait of 1 s is over.
LOOP_RUN_S = 0.25


class Api:
    """Patroni's API on one host; errors are those of urllib. ``tls``: the folder of the certificates."""

    def __init__(self, url: str, tls: str) -> None:
        self.url, self.tls = url, tls
        context = peers.anonymous(tls)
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

    def try_to_ask(self, path: str) -> Json:
        """Return the answer; an empty one if there is none."""
        try:
            found = self.ask(path)
        except peers.TROUBLE:
            return {}
        return found if isinstance(found, dict) else {}


def members(api: Api) -> list[Json]:
    """Return the members of the cluster; none if Patroni does not answer."""
    return list(api.try_to_ask("/cluster").get("members", []))


def is_up(api: Api) -> bool:
    """Tell whether PostgreSQL runs on the host of the API, in a cluster that has a leader."""
    return any(map(leads, members(api))) and is_running(api)


def leads(member: Json) -> bool:
    """Tell whether a member is a running leader; at a standby site, one that streams from the other site."""
    return (member["role"], member["state"]) in (("leader", "running"), ("standby_leader", "streaming"))


def follows(status: Json) -> bool:
    """Tell from a member's own status whether it needs no help: it leads, or streams from the leader."""
    return status.get("role") in ("primary", "master") or status.get("replication_state") == "streaming"


def is_corrupt(member: Json) -> bool:
    """Tell whether a member has had a checksum failure."""
    return bool(member.get("tags", {}).get("corrupt"))


def is_running(api: Api) -> bool:
    """Tell whether PostgreSQL runs on the host of the API."""
    return api.try_to_ask("/patroni").get("state") in ("running", "streaming")


def leader_of(among: Iterable[Json]) -> str | None:
    """Return the name of the leader among members."""
    return next((each["name"] for each in among if each["role"] == "leader"), None)


def explained(error: Exception) -> str:
    """Return the message for an error; for a refusal of the API, with the body of its answer."""
    if isinstance(error, urllib.error.HTTPError):
        return f"{error.url}: {error.code} {error.read().decode(errors='replace').strip()}"
    return f"{type(error).__name__}: {error}" if isinstance(error, OSError | ValueError | KeyError) else str(error)
