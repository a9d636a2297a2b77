"""Staging copies of applications. Commands make and remove them, so the vault knows them, not the cluster file."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import ClassVar

from holdfast.model.terms import Terms

# In the vault, before the name of an application's layer.
STAGED = "vault/staging/"
# Who visitors say that they are.
VISITOR = "staging"


@dataclass(frozen=True, slots=True)
class Staging:
    """The copy of an application: the name under which it is visited, and the one host that has it."""

    domain: str
    host: str

    @property
    def noted(self) -> str:
        """How it stands in the vault."""
        return f"{self.domain} on {self.host}"


def stagings_in(vault: Mapping[str, str], layers: Iterable[str]) -> dict[str, Staging]:
    """Return the copies that the values of a vault name, by their layers."""
    return {name: Staging(*vault[STAGED + name].partition(" on ")[::2]) for name in layers if STAGED + name in vault}


@dataclass(frozen=True, slots=True)
class StagingTerms(Terms):
    """A copy that visitors find under ``domain``. ``secret``: the name of their password.

    ``originals``: the names of production, which its data have in their links.
    """

    kind: ClassVar[str] = "staging"
    domain: str
    secret: str
    originals: tuple[str, ...]
