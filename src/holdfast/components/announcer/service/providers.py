"""The APIs of Hetzner Cloud and DigitalOcean, as far as a floating address needs them.

Their own tools are not used: three calls do not pay for them, and only one of the two is in Debian.
"""

import http.client
import json
from contextlib import closing
from functools import cached_property
from typing import Any
from urllib.parse import urlsplit

from holdfast.host.errors import Failed

# There every server of a cloud learns who it is, without a token.
METADATA = "http://169.254.169.254"
TIMEOUT_S = 10.0


class Refused(Failed):
    """An API answered with an error. ``retry_s``: for how long it wants to be left alone, 0 if it does not say."""

    def __init__(self, message: str, retry_s: float) -> None:
        super().__init__(message)
        self.retry_s = retry_s


def request(endpoint: str, path: str, token: str = "", body: object = None) -> Any:
    """Return the JSON that answers a GET, or the POST of a body. Raises Failed.

    It follows no redirect, which would hand the token to another host.
    """
    place = urlsplit(endpoint)
    kind = http.client.HTTPSConnection if place.scheme == "https" else http.client.HTTPConnection
    headers = {"Content-Type": "application/json", "User-Agent": "holdfast"}
    headers |= {"Authorization": f"Bearer {token}"} if token else {}
    method, text = ("GET", None) if body is None else ("POST", json.dumps(body))
    try:
        with closing(kind(place.netloc, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, text, headers)
            answer = connection.getresponse()
            data = answer.read()
        if answer.status < http.client.MULTIPLE_CHOICES:
            return json.loads(data)
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise Failed(f"no usable answer from {place.netloc}: {error}") from None
    retry = answer.getheader("Retry-After", "")
    said = " ".join(data.decode(errors="replace").split())
    raise Refused(f"{place.netloc} answers {answer.status}: {said}", float(retry) if retry.isdecimal() else 0.0)


class Api:
    """One address at a provider, seen from this server for one attempt. Every call may raise Failed."""

    ENDPOINT: str
    OWN_ID: str

    def __init__(self, endpoint: str, token: str, address: str) -> None:
        self.endpoint, self.token, self.address = endpoint or self.ENDPOINT, token, address
        self.action = 0

    @cached_property
    def server(self) -> int:
        """The provider's ID of this server."""
        return int(request(METADATA, self.OWN_ID))

    def call(self, path: str, body: object = None) -> Any:
        """Return the API's answer."""
        return request(self.endpoint, path, self.token, body)


class Hetzner(Api):
    """A Floating IP of Hetzner Cloud."""

    ENDPOINT, OWN_ID = "https://api.hetzner.cloud", "/hetzner/v1/metadata/instance-id"

    @cached_property
    def floating_ip(self) -> Any:
        """What the project's list says of the address. The API finds none by its address."""
        page = 1
        while page:
            answer = self.call(f"/v1/floating_ips?page={page}&per_page=50")
            for each in answer["floating_ips"]:
                if each["ip"] == self.address:
                    return each
            page = answer["meta"]["pagination"]["next_page"]
        raise Failed(f"the token's project has no Floating IP {self.address}")

    def is_here(self) -> bool:
        """Return whether the address is assigned to this server."""
        return bool(self.floating_ip["server"] == self.server)

    def move(self) -> None:
        """Begin to assign it to this server."""
        path = f"/v1/floating_ips/{self.floating_ip['id']}/actions/assign"
        self.action = self.call(path, {"server": self.server})["action"]["id"]

    def has_arrived(self) -> bool:
        """Return whether that is done."""
        action = self.call(f"/v1/actions/{self.action}")["action"]
        if action["status"] == "error":
            raise Failed(f"Hetzner gave up the move: {action['error']['message']}")
        return bool(action["status"] == "success")


class DigitalOcean(Api):
    """A Reserved IP of DigitalOcean."""

    ENDPOINT, OWN_ID = "https://api.digitalocean.com", "/metadata/v1/id"

    def is_here(self) -> bool:
        """Return whether the address is assigned to this Droplet, and stays: a locked one may be on its way out."""
        found = self.call(f"/v2/reserved_ips/{self.address}")["reserved_ip"]
        return self.server == (found["droplet"] or {}).get("id") and not found.get("locked")

    def move(self) -> None:
        """Begin to assign it to this Droplet."""
        body = {"type": "assign", "droplet_id": self.server}
        self.action = self.call(f"/v2/reserved_ips/{self.address}/actions", body)["action"]["id"]

    def has_arrived(self) -> bool:
        """Return whether that is done."""
        status = self.call(f"/v2/reserved_ips/{self.address}/actions/{self.action}")["action"]["status"]
        if status == "errored":
            raise Failed("DigitalOcean gave up the move")
        return bool(status == "completed")


PROVIDERS: dict[str, type[Hetzner | DigitalOcean]] = {"hetzner": Hetzner, "digitalocean": DigitalOcean}
