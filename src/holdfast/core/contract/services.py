"""Internal services: applications that are not behind the edge, and that only named applications can reach."""

from dataclasses import dataclass
from typing import Annotated, ClassVar

from pydantic import Field

from holdfast.config.fields import matching
from holdfast.config.spec import ApplicationOptions, Layer, Spec
from holdfast.core.contract.kinds import Terms

# The value of the option ``health`` for an application that has no health path, or does not speak HTTP.
TCP_HEALTH = "tcp"
# An application behind the edge that has no health path must still answer, with any status: a server may open its
# port and then fail to load its code, or hang. Few programs do much work for this path.
ANY_ANSWER_PATH = "/robots.txt"
# How long a client's router waits for the TLS handshake with a service's proxy, before it tries another server.
HANDSHAKE_TIMEOUT_MS = 500
# Closing /index.php would close the whole site.
MetricsPath = Annotated[
    str, matching(r"(?=.{0,100}$)(/(?![Ii]ndex\.|\.+(/|$))[A-Za-z0-9._-]+)+/?", "a path such as /metrics")
]


class ServiceOptions(ApplicationOptions):
    """Options of an application that may be an internal service."""

    clients: tuple[str, ...] = Field(
        default=(),
        description="Makes this an internal service: it is not behind the edge, and only these applications reach "
        "it. For a layer named `search`, they refer to @@SEARCH_HOST@@, @@SEARCH_PORT@@ or @@SEARCH_URL@@.",
    )
    metrics: MetricsPath = Field(default="", description="Path of its Prometheus metrics; closed to visitors.")


@dataclass(frozen=True, slots=True)
class ServiceTerms(Terms):
    """An internal service.

    - ``health``: the path of its health check, or `TCP_HEALTH` if it only has to accept connections.
    - ``is_single``: whether only one of its servers runs at a time.
    """

    kind: ClassVar[str] = "service"
    health: str
    is_single: bool = False


class ServiceProxyTerms(Terms):
    """The encrypted way to an internal service's server on the proxy's host, for any protocol over TCP.

    The proxy presents its host's certificate. While the server refuses connections, the handshake fails.
    """

    kind = "service-proxy"


class LocalServiceTerms(Terms):
    """A route to the healthy servers of an internal service, for clients on the same host."""

    kind = "local-service"


def services_of(spec: Spec, client: Layer) -> tuple[Layer, ...]:
    """Return the internal services that an application may use."""
    return tuple(layer for layer in spec.of_kind("app") if client.name in ServiceOptions.of(layer).clients)
