"""Announcing: how a provider or a name server is told where customers must go."""

from typing import Self

from pydantic import Field, model_validator

from holdfast.model.fields import Address, PackageName, Section, ShellCommand, WordError

# On an edge host, this file is written whenever the floating address comes or goes.
HOLDER_FILE = "/run/holdfast-vip/holder"


class Announce(Section):
    """A command that moves a provider's address, or a name server that takes updates (RFC 2136)."""

    command: ShellCommand | None = Field(
        default=None, description="Shell command that directs traffic to the host on which it runs."
    )
    dry_run: ShellCommand | None = Field(
        default=None, description="Shell command that changes nothing, and fails when the key no longer works."
    )
    packages: tuple[PackageName, ...] = Field(default=(), description="Debian packages that both commands need.")
    dns: Address | None = Field(default=None, description="Or: the primary name server of all your domains.")
    key: str = Field(default="", description="File beside this one with the provider's token, or the TSIG key.")

    @model_validator(mode="after")
    def _is_complete(self) -> Self:
        if bool(self.command) == bool(self.dns):
            raise WordError("must have either command or dns")
        if bool(self.command) != bool(self.dry_run):
            raise WordError("must have command and dry_run together", "the dry run finds a key that has expired")
        if self.dns and not self.key:
            raise WordError("must have a key for dns", "tsig-keygen writes such a file")
        return self
