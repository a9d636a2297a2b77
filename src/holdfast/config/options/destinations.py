"""Services outside the cluster that receive its logs or its metrics."""

import re
from collections.abc import Iterator, Mapping
from typing import Annotated, Self
from urllib.parse import urlsplit

from cryptography.x509 import load_pem_x509_certificates
from pydantic import AfterValidator, Field, model_validator

from holdfast.common.finding import Finding
from holdfast.config.fields import FieldError, Section, matching
from holdfast.config.options import key_files
from holdfast.config.options.storage import Word
from holdfast.config.spec import Layer, Problem

# No login and no query: URLs appear in plans and in warnings.
_URL = r"[a-z]+://[A-Za-z0-9][A-Za-z0-9.-]*(:(?P<port>[0-9]{1,5}))?(/[A-Za-z0-9._~/-]*)?"


def _check_url(url: str) -> str:
    match = re.fullmatch(_URL, url)
    if not match or not 0 < int(match["port"] or 1) <= 65535:
        # The input is not quoted, because it may contain a token.
        raise FieldError("must be a URL without a login or a query", "a login goes into `user` and `password`")
    return url


DestinationName = Annotated[str, matching("[a-z][a-z0-9-]{0,31}", "a name of lower-case letters, digits and '-'")]
Tenant = Annotated[str, matching("[A-Za-z0-9._-]+", "letters, digits, '.', '_' and '-'")]


class Destination(Section):
    """A service that receives logs or metrics."""

    url: Annotated[str, AfterValidator(_check_url)] = Field(description="Where to send.")
    user: Word = Field(default="", description="User name.")
    password: str = Field(default="", description="File with the password.")
    ca: str = Field(default="", description="File with a private CA's certificate.")
    tenant: Tenant = Field(default="", description="X-Scope-OrgID, for Loki and Mimir.")

    @model_validator(mode="after")
    def _check(self) -> Self:
        if bool(self.user) != bool(self.password):
            raise FieldError("must have both `user` and `password`, or neither")
        self.check_protocol()
        return self

    def check_protocol(self) -> None:
        """Raise FieldError if the options do not fit the protocol that the service speaks."""
        if not self.url.startswith(("https://", "http://")) or urlsplit(self.url).path in ("", "/"):
            raise FieldError("must have a `url` with a path, such as https://metrics.example.org/api/v1/write")


def destination_files(option: str, destinations: Mapping[str, Destination]) -> dict[str, str]:
    """Return the user's files for the destinations under ``option``, by keys such as ``forward.central.ca``."""
    return {
        f"{option}.{name}.{key}": path
        for name, destination in destinations.items()
        for key, path in (("password", destination.password), ("ca", destination.ca))
        if path
    }


def find_malformed_files(layer: Layer, texts: Mapping[str, str]) -> tuple[Problem | Finding, ...]:
    """Report those of the `destination_files` whose ``texts`` have the wrong format."""
    problems = []
    for option in (option for option in texts if option.endswith(".ca")):
        try:
            load_pem_x509_certificates(texts[option].encode())
        except ValueError:
            # An error, because Prometheus would not start.
            path = ("layers", layer.name, *option.split("."))
            problems.append(Problem(path, "this file contains no certificate", key_files.CERTIFICATE.remedy))
    formats = {option: key_files.PASSWORD for option in texts if option.endswith(".password")}
    return (*problems, *key_files.find_malformed_files(layer, texts, formats))


def find_unencrypted(layer: Layer, option: str, destinations: Mapping[str, Destination]) -> Iterator[Finding]:
    """Report the destinations under ``option`` that are reached without TLS."""
    for name, destination in destinations.items():
        url = urlsplit(destination.url)
        if url.scheme in ("http", "tcp") and url.hostname not in ("localhost", "127.0.0.1"):
            message = "this connection is not encrypted: an eavesdropper can read all that is sent"
            remedy = "use https://" if url.scheme == "http" else "use tls://"
            yield Finding(message, f"layers.{layer.name}.{option}.{name}.url", remedy)
