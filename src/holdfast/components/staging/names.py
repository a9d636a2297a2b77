"""What a copy is called, and where its things are. ``site`` is always the layer of the application itself."""

from dataclasses import dataclass

from holdfast.model.programs import LIBRARY
from holdfast.model.spec import Layer

ROOT = "/var/lib/holdfast-staging"
# Each copy has two of so many ports, which follow from the name of its application.
FIRST_PORT, PAIRS = 18000, 500


@dataclass(frozen=True, slots=True)
class Names:
    """Those of the copy of one application."""

    site: Layer

    @property
    def member(self) -> str:
        """What it is called in the design."""
        return "staging" if self.site.name == self.site.kind else f"staging-{self.site.name}"

    @property
    def layer(self) -> str:
        """What it is called as an application. No layer of a file has a _, so it takes nobody's user or folder."""
        return f"staging_{self.site.name}"

    @property
    def user(self) -> str:
        """Its system user."""
        return f"app-{self.layer}"

    @property
    def folder(self) -> str:
        """Root's folder with its code and its database: the copy cannot put a link in the place of either."""
        return f"{ROOT}/{self.site.name}"

    @property
    def made(self) -> str:
        """The file that says when it got its data; it runs only while that is there."""
        return f"{self.folder}/made"

    @property
    def port(self) -> int:
        """Where it listens."""
        return FIRST_PORT + 2 * self.site.number_below(PAIRS)

    @property
    def database_port(self) -> int:
        """Where its database listens."""
        return self.port + 1

    @property
    def secrets(self) -> str:
        """What the names of its secrets begin with."""
        return f"{self.user}/"

    @property
    def password(self) -> str:
        """The name of the visitors' password. No variable has a - in its name."""
        return f"{self.secrets}visitor-password"

    def setting(self, name: str) -> str:
        """Return one of its files of settings."""
        return f"/etc/{self.user}/{name}"

    def program(self, name: str) -> str:
        """Return one of its programs."""
        return f"{LIBRARY}/{self.user}-{name}"

    def tool(self, *words: str) -> tuple[str, ...]:
        """Return how `service/tool.py` is called."""
        return (self.program("tool"), self.setting("staging.json"), *words)
