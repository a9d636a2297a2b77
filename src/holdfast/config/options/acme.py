"""Options for the ACME DNS-01 challenge, in which the edge proves control of its domains with a DNS record."""

from typing import Self

from pydantic import Field, model_validator

from holdfast.config.fields import Address, FieldError, PackageName, Section, ShellCommand


class AcmeDns(Section):
    """A name server that accepts dynamic updates (RFC 2136), or a command that adds and removes a TXT record."""

    server: Address | None = Field(default=None, description="The primary name server of all your domains.")
    command: ShellCommand | None = Field(
        default=None,
        description="Instead of `server`: a shell command that adds or removes a TXT record at your DNS provider.",
    )
    packages: tuple[PackageName, ...] = Field(default=(), description="Debian packages that the command needs.")
    key: str = Field(
        default="", description="File beside the cluster file, with the TSIG key or the provider's token."
    )

    @model_validator(mode="after")
    def _check_complete(self) -> Self:
        if bool(self.command) == bool(self.server):
            raise FieldError("must have either `server` or `command`")
        if self.server and not self.key:
            raise FieldError("must have a `key` for `server`", "name a file with a TSIG key; tsig-keygen writes one")
        return self
