"""The names of one application's importer: its units, files, secrets and jobs."""

from dataclasses import dataclass

from holdfast.config.options.folders import shared_folder_paths
from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.hooks.live_import import tunnel_port
from holdfast.core.contract.programs import NODE

# The template of the SSH key for the old server. An Ed25519 key in PKCS #8 is a fixed header and 32 random bytes, so
# any `KEY_LENGTH` letters and digits in place of {} give a valid key. The vault generates them like a password.
KEY_TEXT = "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIA{}\n-----END PRIVATE KEY-----\n"
KEY_LENGTH = 42


@dataclass(frozen=True, slots=True)
class ImporterNames:
    """The names that belong to the live import of ``application``."""

    application: Layer

    @property
    def member(self) -> str:
        """The importer's name in `holdfast status`. It includes the application's name, unless that is "app"."""
        return "importer" if self.application.name == self.application.kind else f"importer-{self.application.name}"

    @property
    def unit(self) -> str:
        """The unit of the daemon."""
        return f"holdfast-{self.member}.service"

    @property
    def tunnel_unit(self) -> str:
        """The unit that forwards `tunnel_port` to the old database."""
        return f"holdfast-tunnel-{self.member}.service"

    @property
    def tunnel_port(self) -> int:
        """The port on each database host that leads to the old database."""
        return tunnel_port(self.application.name)

    @property
    def config_folder(self) -> str:
        """The folder of the settings and secrets."""
        return f"/etc/holdfast/{self.member}"

    @property
    def run_folder(self) -> str:
        """The folder in which the daemon reports on its jobs."""
        return f"/run/holdfast-{self.member}"

    def key_secret(self, host: str) -> str:
        """Return the name of the secret that is inserted into `KEY_TEXT` to make a host's key."""
        return f"{self.member}/key/{host}"

    @property
    def password_secret(self) -> str:
        """The name of the secret that holds the password for the old database."""
        return f"{self.member}/password"

    def command(self, subcommand: str) -> tuple[str, ...]:
        """Return the command line of a subcommand of `service/__main__.py`."""
        return (NODE, "importer", subcommand, f"{self.config_folder}/settings.json")

    def folder_job(self, spec: Spec, folder: str, host: str) -> str:
        """Return the name of the job that copies a folder. A folder that is not shared has one job on each host."""
        return f"folder {folder}" + ("" if folder in shared_folder_paths(spec, self.application) else f" on {host}")
