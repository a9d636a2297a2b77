"""The user's own commands, and updates of a name server."""

import os
from dataclasses import dataclass

from holdfast.host import commands
from holdfast.host.errors import Failed

from .settings import Settings

TTL_S = 30


@dataclass(frozen=True, slots=True)
class Hook:
    """What leads customers here in one term, where Holdfast does not know the API. Every call may raise Failed."""

    settings: Settings
    term: str

    def is_here(self) -> bool:
        """Return whether customers are known to be led here. Exit code 1 says no; a higher one is no answer."""
        return bool(self.settings.is_here) and self._run(("sh", "-ec", self.settings.is_here), answers=(0, 1)) == 0

    def move(self) -> None:
        """Lead customers here."""
        self._change(self.settings.command, dry=False)

    def has_arrived(self) -> bool:
        """Return whether that is done. Where nobody can be asked, the command's success must do."""
        return not self.settings.is_here or self.is_here()

    def dry_run(self) -> None:
        """Try the key, and change nothing."""
        self._change(self.settings.dry_run, dry=True)

    def _change(self, command: str, dry: bool) -> None:
        if self.settings.dns:
            self._run(("nsupdate", "-v", "-k", self.settings.key), updates(self.settings, dry))
        else:
            self._run(("sh", "-ec", command))

    def _run(self, argv: tuple[str, ...], stdin: str = "", answers: tuple[int, ...] = (0,)) -> int:
        environment = os.environ | {
            "HOLDFAST_SITE": self.settings.site,
            "HOLDFAST_TERM": self.term,
            "HOLDFAST_HOST": self.settings.host,
            "HOLDFAST_ADDRESS": self.settings.addresses[0],
            "HOLDFAST_KEY_FILE": self.settings.key,
        }
        # A group of its own: the timeout also ends its children, which might otherwise move the address much later.
        done = commands.run(argv, self.settings.timeout_s, feed=stdin, env=environment, process_group=0).as_text()
        if done.exit_code not in answers:
            raise Failed((done.stderr or done.stdout).strip() or f"exit code {done.exit_code}")
        return done.exit_code


def updates(settings: Settings, dry: bool) -> str:
    """Return the input of nsupdate: one atomic update for each name, as they may be in different zones."""
    lines = [f"server {settings.dns}"]
    for name in settings.names:
        added = (f"update add {name}. {TTL_S} A {address}" for address in settings.addresses)
        # Deleting a record that does not exist changes nothing, but needs the same key and the same permission.
        lines += [f"update delete {name}. A 0.0.0.0"] if dry else [f"update delete {name}. A", *added]
        lines.append("send")
    return "\n".join(lines) + "\n"
