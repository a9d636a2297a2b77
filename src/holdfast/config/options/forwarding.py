"""The option `forward` of a logs layer. The layer's engine stores lines, and another one sends them."""

import re
from collections.abc import Mapping
from typing import Literal

from pydantic import Field

from holdfast.config.fields import FieldError
from holdfast.config.options.destinations import Destination, DestinationName, destination_files
from holdfast.config.spec import Layer, Options

# For each kind, the pattern of its URLs and an example. The path of a search engine's URL is the name of an index.
_INDEX_URL = (r"https?://[^/]+/(.+/)?[a-z0-9][a-z0-9._-]*", "https://search.example.org:9200/INDEX, in lower case")
_URLS = {
    "elasticsearch": _INDEX_URL,
    "opensearch": _INDEX_URL,
    "loki": (r"https?://[^/]+/.*push", "https://loki.example.org/loki/api/v1/push"),
    "syslog": (r"(tls|tcp)://[^/]+:[0-9]+", "tls://logs.example.org:6514"),
}


class LogDestination(Destination):
    """A service that receives all log lines."""

    kind: Literal["elasticsearch", "opensearch", "loki", "syslog"] = Field(description="Its protocol.")

    def check_protocol(self) -> None:
        """Raise FieldError if the options do not fit ``kind``."""
        pattern, example = _URLS[self.kind]
        if not re.fullmatch(pattern, self.url):
            raise FieldError(f"must have a `url` such as {example}")
        if self.kind == "syslog" and (self.user or self.tenant):
            raise FieldError("must have no `user` or `tenant`: syslog has no login")


class ForwardingOptions(Options):
    """Options that every engine of logs has."""

    forward: dict[DestinationName, LogDestination] = Field(
        default_factory=dict, description="Other services that get all lines, by name."
    )


def forwarding_files(layer: Layer) -> Mapping[str, str]:
    """Return the passwords and certificates of a layer's destinations, keyed by their option."""
    return destination_files("forward", ForwardingOptions.of(layer).forward)
