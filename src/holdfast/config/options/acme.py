"""Options for ACME: an account at the authority, and the DNS-01 challenge, which proves a domain by a DNS record."""

from typing import Annotated, Self

from pydantic import Field, model_validator

from holdfast.config.fields import Address, FieldError, PackageName, Section, ShellCommand, matching


class AcmeAccount(Section):
    """Your account at an authority that requires External Account Binding (EAB)."""

    id: Annotated[str, matching("[A-Za-z0-9_.=+/-]+", "the key ID that the authority gave you")] = Field(
        description="The key ID."
    )
    key: str = Field(min_length=1, description="File beside the cluster file, with the HMAC key.")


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
