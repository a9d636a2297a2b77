"""The option ``announce`` of the edge, which is the layer that accepts visitors' connections.

The option defines how a hosting provider or a name server is told which edge host should get the traffic.
"""

from typing import Annotated, Literal, Self

from pydantic import Field, model_validator

from holdfast.config.fields import (
    Address,
    Duration,
    FieldError,
    PackageName,
    Section,
    ShellCommand,
    duration_seconds,
    matching,
)

# On an edge host, this file is rewritten whenever the host gains or loses the floating address.
HOLDER_FILE = "/run/holdfast-vip/holder"
# On an edge host, this file contains 1 while the host can reach no other edge host.
ALONE_FILE = "/run/holdfast-vip/alone"
# The URL at which a lab imitates a provider's API. It is the only endpoint to which a token may be sent without TLS,
# because link-local addresses are not routed.
LAB_ENDPOINT = "http://169.254.169.254"
Endpoint = Annotated[
    str, matching(r"https?://[\w.-]+(:\d+)?", "an address without a path, such as https://192.0.2.1")
]


class Announce(Section):
    """A provider or a command that moves the floating address, or a name server that accepts updates (RFC 2136)."""

    provider: Literal["hetzner", "digitalocean"] | None = Field(
        default=None, description="The cloud whose API moves the floating address."
    )
    endpoint: Endpoint | None = Field(default=None, description="Overrides the provider's API URL, for a lab.")
    takes: Duration = Field(default="15s", description="How long the provider needs to move the address, at most.")
    command: ShellCommand | None = Field(
        default=None, description="Instead of `provider`: shell command that directs traffic to the host running it."
    )
    is_here: ShellCommand | None = Field(
        default=None, description="Shell command that exits with 0 if traffic comes to this host, and with 1 if not."
    )
    dry_run: ShellCommand | None = Field(
        default=None, description="Shell command that changes nothing, and fails when `key` no longer works."
    )
    packages: tuple[PackageName, ...] = Field(default=(), description="Debian packages that the commands need.")
    dns: Address | None = Field(default=None, description="Instead of `provider`: your domains' primary name server.")
    key: str = Field(
        default="", description="File beside the cluster file, with the provider's token or the TSIG key."
    )

    @property
    def takes_s(self) -> int:
        """How long the provider needs to move the address, at most."""
        return duration_seconds(self.takes)

    @model_validator(mode="after")
    def _check_complete(self) -> Self:
        chosen_methods = [method for method in (self.provider, self.command, self.dns) if method]
        if len(chosen_methods) != 1:
            raise FieldError("must have exactly one of `provider`, `command` and `dns`")
        if self.provider and not self.key:
            raise FieldError(
                "must have a `key` for `provider`", "name a file with an API token that has write access"
            )
        if self.endpoint and not self.provider:
            raise FieldError("must have a `provider` for its `endpoint`")
        if self.endpoint and self.endpoint.startswith("http:") and self.endpoint != LAB_ENDPOINT:
            raise FieldError("must have an `endpoint` with https://", "otherwise the token would travel unencrypted")
        if bool(self.command) != bool(self.dry_run):
            raise FieldError("must have `command` and `dry_run` together", "the dry run detects an expired key")
        if self.is_here and not self.command:
            raise FieldError("must have a `command` for `is_here`")
        if self.dns and not self.key:
            raise FieldError("must have a `key` for `dns`", "name a file with a TSIG key; tsig-keygen writes one")
        return self
