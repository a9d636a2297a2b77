"""Staging copies of applications. A command creates them, so they are in the vault and not in the cluster file."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import ClassVar

from holdfast.core.contract.kinds import Terms

# A staging copy's key in the vault is this prefix, followed by the name of the application's layer.
STAGING_PREFIX = "vault/staging/"
# The user name with which visitors log in to a staging copy.
VISITOR_USER = "staging"


@dataclass(frozen=True, slots=True)
class Staging:
    """The staging copy of an application: its domain, and the single host that runs it.

    The copy for a rehearsal has the domain "". The edge does not serve it, and no certificate names it.
    """

    domain: str
    host: str

    @property
    def vault_text(self) -> str:
        """The text that represents the copy in the vault."""
        return f"{self.domain} on {self.host}"


def stagings_in(vault: Mapping[str, str], layers: Iterable[str]) -> dict[str, Staging]:
    """Return the staging copies recorded in a vault's values, by layer."""
    stagings = {}
    for name in layers:
        if STAGING_PREFIX + name in vault:
            domain, _, host = vault[STAGING_PREFIX + name].partition(" on ")
            stagings[name] = Staging(domain, host)
    return stagings


@dataclass(frozen=True, slots=True)
class StagingTerms(Terms):
    """A staging copy served under ``domain``.

    - ``secret``: the name of the secret with the visitors' password.
    - ``production_domains``: the domains of the production application. Links in the copied data still point to them.
    """

    kind: ClassVar[str] = "staging"
    domain: str
    secret: str
    production_domains: tuple[str, ...]
