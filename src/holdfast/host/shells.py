"""Run commands on this host for a live import, which copies a running application's data from its old server."""

import pwd

from holdfast.core.contract.hooks.live_import import Command
from holdfast.host import commands


class LocalShell:
    """A `Shell` for this host. Only root can run commands as another user."""

    def run(self, command: Command) -> str:
        """Return the command's standard output. Raises HostError."""
        return commands.output(self.wrap(command), command.timeout_s, stdin_data=command.stdin, cwd="/")

    def wrap(self, command: Command) -> tuple[str, ...]:
        """Return the command line that runs ``command.argv`` as its user."""
        if command.user == "root":
            return command.argv
        # Unlike runuser, setpriv does not write two lines to the journal for every command.
        user = pwd.getpwnam(command.user)
        identity = (f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--init-groups")
        return ("setpriv", *identity, "env", f"HOME={user.pw_dir}", *command.argv)
