"""Direct traffic with the user's own commands, or by updating a name server."""

import os
from dataclasses import dataclass

from holdfast.host import commands
from holdfast.host.errors import HostError

from .settings import AnnouncerSettings

TTL_S = 30


@dataclass(frozen=True, slots=True)
class Hook:
    """Directs traffic to this host without a built-in provider API. Every method may raise HostError.

    ``term`` is a counter that rises with every switch between two sites. It is passed to the user's commands.
    """

    settings: AnnouncerSettings
    term: str

    def is_here(self) -> bool:
        """Return whether traffic is known to come here. The ``is_here`` command exits with 0 for yes, 1 for no."""
        command = self.settings.is_here_command
        return bool(command) and self._run(("sh", "-ec", command), valid_exit_codes=(0, 1)) == 0

    def move(self) -> None:
        """Direct traffic here."""
        self._direct_traffic(self.settings.command, is_dry_run=False)

    def has_arrived(self) -> bool:
        """Return whether the move is complete. Without an ``is_here`` command, it is assumed to be."""
        return not self.settings.is_here_command or self.is_here()

    def dry_run(self) -> None:
        """Test whether the configured credentials allow a move, without changing anything."""
        self._direct_traffic(self.settings.dry_run_command, is_dry_run=True)

    def _direct_traffic(self, command: str, is_dry_run: bool) -> None:
        if self.settings.dns_server:
            self._run(("nsupdate", "-v", "-k", self.settings.key_file), nsupdate_script(self.settings, is_dry_run))
        else:
            self._run(("sh", "-ec", command))

    def _run(self, argv: tuple[str, ...], stdin: str = "", valid_exit_codes: tuple[int, ...] = (0,)) -> int:
        environment = os.environ | {
            "HOLDFAST_SITE": self.settings.site,
            "HOLDFAST_TERM": self.term,
            "HOLDFAST_HOST": self.settings.host,
            "HOLDFAST_ADDRESS": self.settings.addresses[0],
            "HOLDFAST_KEY_FILE": self.settings.key_file,
        }
        # The command gets its own process group, so that a timeout also kills its children. Otherwise they might move
        # the address much later.
        result = commands.run(
            argv, self.settings.timeout_s, stdin_data=stdin, env=environment, process_group=0
        ).as_text()
        if result.exit_code not in valid_exit_codes:
            raise HostError((result.stderr or result.stdout).strip() or f"exit code {result.exit_code}")
        return result.exit_code


def nsupdate_script(settings: AnnouncerSettings, is_dry_run: bool) -> str:
    """Return the input of nsupdate: one atomic update for each name, as the names may be in different DNS zones."""
    lines = [f"server {settings.dns_server}"]
    for name in settings.domains:
        additions = (f"update add {name}. {TTL_S} A {address}" for address in settings.addresses)
        # A dry run deletes a record that does not exist. That changes nothing, but needs the same key and the same
        # permission as a real update.
        if is_dry_run:
            lines.append(f"update delete {name}. A 0.0.0.0")
        else:
            lines += [f"update delete {name}. A", *additions]
        lines.append("send")
    return "\n".join(lines) + "\n"
