"""Minimal clients for the floating addresses of Hetzner Cloud and DigitalOcean.

The providers' own tools are not used: only three API calls are needed, and Debian has only one of the two tools.
"""

import http.client
import json
from contextlib import closing
from functools import cached_property
from typing import Any
from urllib.parse import urlsplit

from holdfast.host.errors import HostError

# The metadata service, from which a cloud server gets its own ID without a token.
METADATA = "http://169.254.169.254"
TIMEOUT_S = 10.0


class ApiError(HostError):
    """An API returned an error. ``retry_after_s`` is its Retry-After header, or 0 without one."""

    def __init__(self, message: str, retry_after_s: float) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


def request(endpoint: str, path: str, token: str = "", body: object = None) -> Any:
    """Send a GET, or a POST if there is a ``body``, and return the decoded JSON response. Raises HostError.

    Redirects are not followed, because they would hand the token to another host.
    """
    url = urlsplit(endpoint)
    connection_class = http.client.HTTPSConnection if url.scheme == "https" else http.client.HTTPConnection
    headers = {"Content-Type": "application/json", "User-Agent": "holdfast"}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    method, body_json = ("GET", None) if body is None else ("POST", json.dumps(body))
    try:
        with closing(connection_class(url.netloc, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, body_json, headers)
            response = connection.getresponse()
            data = response.read()
        if response.status < 300:
            return json.loads(data)
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise HostError(f"no usable answer from {url.netloc}: {error}") from None
    retry_after = response.getheader("Retry-After", "")
    detail = " ".join(data.decode(errors="replace").split())
    raise ApiError(
        f"{url.netloc} answers {response.status}: {detail}", float(retry_after) if retry_after.isdecimal() else 0.0
    )


class Api:
    """A client of a provider's API, for moving one floating address to this server. Every method may raise HostError.

    An instance caches responses, so use a new one for each attempt to move the address.
    """

    ENDPOINT: str
    SERVER_ID_PATH: str

    def __init__(self, endpoint: str, token: str, address: str) -> None:
        self.endpoint, self.token, self.address = endpoint or self.ENDPOINT, token, address
        self.action_id = 0

    @cached_property
    def server_id(self) -> int:
        """The provider's ID of this server."""
        return int(request(METADATA, self.SERVER_ID_PATH))

    def call(self, path: str, body: object = None) -> Any:
        """Send an authenticated request and return the decoded response."""
        return request(self.endpoint, path, self.token, body)


class Hetzner(Api):
    """A Floating IP of Hetzner Cloud."""

    ENDPOINT, SERVER_ID_PATH = "https://api.hetzner.cloud", "/hetzner/v1/metadata/instance-id"

    @cached_property
    def floating_ip(self) -> Any:
        """The address's entry in the project's list of Floating IPs. The API has no lookup by address."""
        page = 1
        while page:
            response = self.call(f"/v1/floating_ips?page={page}&per_page=50")
            for floating_ip in response["floating_ips"]:
                if floating_ip["ip"] == self.address:
                    return floating_ip
            page = response["meta"]["pagination"]["next_page"]
        raise HostError(f"the token's project has no Floating IP {self.address}")

    def is_here(self) -> bool:
        """Return whether the address is assigned to this server."""
        return bool(self.floating_ip["server"] == self.server_id)

    def move(self) -> None:
        """Start assigning the address to this server."""
        path = f"/v1/floating_ips/{self.floating_ip['id']}/actions/assign"
        self.action_id = self.call(path, {"server": self.server_id})["action"]["id"]

    def has_arrived(self) -> bool:
        """Return whether the move is complete."""
        action = self.call(f"/v1/actions/{self.action_id}")["action"]
        if action["status"] == "error":
            raise HostError(f"Hetzner failed to move the address: {action['error']['message']}")
        return bool(action["status"] == "success")


class DigitalOcean(Api):
    """A Reserved IP of DigitalOcean."""

    ENDPOINT, SERVER_ID_PATH = "https://api.digitalocean.com", "/metadata/v1/id"

    def is_here(self) -> bool:
        """Return whether the address is assigned to this Droplet and is not locked by a move in progress."""
        reserved_ip = self.call(f"/v2/reserved_ips/{self.address}")["reserved_ip"]
        return self.server_id == (reserved_ip["droplet"] or {}).get("id") and not reserved_ip.get("locked")

    def move(self) -> None:
        """Start assigning the address to this Droplet."""
        body = {"type": "assign", "droplet_id": self.server_id}
        self.action_id = self.call(f"/v2/reserved_ips/{self.address}/actions", body)["action"]["id"]

    def has_arrived(self) -> bool:
        """Return whether the move is complete."""
        status = self.call(f"/v2/reserved_ips/{self.address}/actions/{self.action_id}")["action"]["status"]
        if status == "errored":
            raise HostError("DigitalOcean failed to move the address")
        return bool(status == "completed")


PROVIDERS: dict[str, type[Hetzner | DigitalOcean]] = {"hetzner": Hetzner, "digitalocean": DigitalOcean}
