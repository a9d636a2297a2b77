"""A client for Patroni's REST API, and helpers that interpret its responses."""

import json
import urllib.error
import urllib.request
from collections.abc import Iterable, Mapping
from typing import Any

from holdfast.host import peers

# A response of Patroni's API, or its dynamic configuration.
Json = Mapping[str, Any]
# Any PATCH of the configuration makes Patroni run its main loop at once. This request body has no other effect,
# because it removes a key that does not exist.
WAKE_UP = {"holdfast": None}
# After a wake-up, one pass of Patroni's loop takes at most this long. Patroni then sleeps for its loop_wait of 1 s.
LOOP_RUN_S = 0.25


class PatroniApi:
    """A client for Patroni's API on one host. ``tls`` is the folder of the certificates. Raises urllib's errors."""

    def __init__(self, url: str, tls: str) -> None:
        self.url, self.tls = url, tls
        context = peers.anonymous_tls_context(tls)
        context.load_cert_chain(f"{tls}/api/host.crt", f"{tls}/api/host.key")
        self.open = urllib.request.build_opener(urllib.request.HTTPSHandler(context=context)).open

    def request(self, path: str, method: str = "GET", body: object = None, timeout: float = 5) -> Any:
        """Send a request and return the response body, parsed if it is JSON."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(self.url + path, data, headers, method=method)  # noqa: S310
        with self.open(request, timeout=timeout) as response:
            text = response.read().decode()
        try:
            return json.loads(text)
        except ValueError:
            return text

    def try_get(self, path: str) -> Json:
        """GET a JSON object; return {} if the request fails or the response is not an object."""
        try:
            result = self.request(path)
        except peers.PEER_ERRORS:
            return {}
        return result if isinstance(result, dict) else {}


def list_members(api: PatroniApi) -> list[Json]:
    """Return the members of the cluster; [] if Patroni does not answer."""
    return list(api.try_get("/cluster").get("members", []))


def is_up(api: PatroniApi) -> bool:
    """Return whether PostgreSQL runs on the API's host, and the cluster has a leader."""
    return any(map(is_running_leader, list_members(api))) and is_running(api)


def is_running_leader(member: Json) -> bool:
    """Return whether a member is a running leader, or a standby cluster's leader that is streaming WAL."""
    return (member["role"], member["state"]) in (("leader", "running"), ("standby_leader", "streaming"))


def is_leading_or_streaming(status: Json) -> bool:
    """Return whether a member's own status (``/patroni``) shows that it leads or streams from the leader."""
    return status.get("role") in ("primary", "master") or status.get("replication_state") == "streaming"


def is_corrupt(member: Json) -> bool:
    """Return whether a member has had a checksum failure."""
    return bool(member.get("tags", {}).get("corrupt"))


def is_running(api: PatroniApi) -> bool:
    """Return whether PostgreSQL runs on the API's host."""
    return api.try_get("/patroni").get("state") in ("running", "streaming")


def find_leader_name(cluster_members: Iterable[Json]) -> str | None:
    """Return the leader's name; None if there is no leader."""
    return next((member["name"] for member in cluster_members if member["role"] == "leader"), None)


def describe_error(error: Exception) -> str:
    """Return the message for an error, including the response body of an HTTP error."""
    if isinstance(error, urllib.error.HTTPError):
        return f"{error.url}: {error.code} {error.read().decode(errors='replace').strip()}"
    return f"{type(error).__name__}: {error}" if isinstance(error, OSError | ValueError | KeyError) else str(error)
