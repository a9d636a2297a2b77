"""The names, paths and ports of a staging copy."""

from dataclasses import dataclass

from holdfast.config.options.ports import STAGING_SLOTS
from holdfast.config.spec import Layer
from holdfast.core.contract.programs import LIBRARY
from holdfast.features.staging.engine.openings import Opening

ROOT = "/var/lib/holdfast-staging"
# Each copy uses one pair of ports from this range, chosen by a hash of its application's name.
FIRST_PORT = 18000


@dataclass(frozen=True, slots=True)
class StagingNames:
    """The names of one application's staging copy. ``production`` is the layer of the original application."""

    production: Layer

    @property
    def member(self) -> str:
        """The name under which plans and `holdfast status` show the copy."""
        return "staging" if self.production.name == self.production.kind else f"staging-{self.production.name}"

    @property
    def layer(self) -> str:
        """The copy's layer name.

        A layer name in the cluster file cannot contain an underscore. So the copy's user and folders cannot collide
        with those of another layer.
        """
        return f"staging_{self.production.name}"

    @property
    def user(self) -> str:
        """The copy's system user."""
        return f"app-{self.layer}"

    @property
    def folder(self) -> str:
        """The parent folder of the copy's code and database.

        Root owns it, so that the copy cannot replace those two subfolders with symlinks.
        """
        return f"{ROOT}/{self.production.name}"

    @property
    def created_file(self) -> str:
        """The file that records when the copy got its data. The copy runs only while this file exists."""
        return f"{self.folder}/made"

    @property
    def port(self) -> int:
        """The port of the copy's application."""
        return FIRST_PORT + 2 * self.production.port_index(STAGING_SLOTS)

    @property
    def database_port(self) -> int:
        """The port of the copy's database."""
        return self.port + 1

    @property
    def secret_prefix(self) -> str:
        """The prefix of the copy's secret names."""
        return f"{self.user}/"

    @property
    def password_secret(self) -> str:
        """The name of the secret that holds the password for visitors of the copy.

        The copy's other secrets are named after environment variables. The hyphen prevents a collision with them.
        """
        return f"{self.secret_prefix}visitor-password"

    @property
    def fence_unit(self) -> str:
        """The unit that keeps the copy from reaching other services. The copy runs only while it does."""
        return f"{self.user}-fence.service"

    @property
    def fence_table(self) -> str:
        """The nftables table of the fence."""
        return f"holdfast_{self.layer}_fence"

    def opening_table(self, opening: Opening) -> str:
        """Return the nftables table of an opening in the fence."""
        return f"holdfast_{self.layer}_open_{opening}"

    def opening_file(self, opening: Opening) -> str:
        """Return the file that defines `opening_table`."""
        return self.config_path(f"open-{opening}.nft")

    def config_path(self, name: str) -> str:
        """Return the path of one of the copy's configuration files."""
        return f"/etc/{self.user}/{name}"

    def program_path(self, name: str) -> str:
        """Return the path of one of the copy's programs."""
        return f"{LIBRARY}/{self.user}-{name}"

    def tool_command(self, *arguments: str) -> tuple[str, ...]:
        """Return the command line that runs `service/tool.py` for this copy."""
        return (self.program_path("tool"), self.config_path("staging.json"), *arguments)
