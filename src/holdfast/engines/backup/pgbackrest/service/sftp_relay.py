"""A loopback relay that keeps pgBackRest's sessions with an SFTP server busy.

pgBackRest leaves a session idle while it copies files, and needs that session at the end. Storage boxes and firewalls
drop it meanwhile, despite TCP keepalives. pgBackRest reconnects only since version 2.59, and not after every error.
So it logs in to a private sshd instead, which passes each session on to the storage; see `sftp.forward_session`.
"""

import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import commands
from holdfast.host.peers import run_in_background
from holdfast.host.relay import LOOPBACK

from .engine import QUERY_TIMEOUT_S, REPOSITORY_CONFIG, RUNTIME, repository_options

PROGRAM = "/usr/local/lib/holdfast/pgbackrest-tool"
# A backup needs six at most. Every user of this host can reach the port, and must not start processes without end.
MAX_SESSIONS = 16
# One session on stdin and stdout, without the settings of the host's own sshd.
SSHD = ("/usr/sbin/sshd", "-i", "-e", "-f/dev/null")
SSHD_OPTIONS = (
    "AuthenticationMethods=publickey",
    "DisableForwarding=yes",
    "PermitTTY=no",
    # sshd would refuse the folder of the key, because it lies outside the user's home.
    "StrictModes=no",
    "Subsystem=sftp internal-sftp",
)


@contextmanager
def sftp_relay(repo_number: int) -> Iterator[tuple[str, ...]]:
    """Yield the options that send pgBackRest through a relay; none if the repository is not on an SFTP server.

    Raises HostError.
    """
    if repository_options(REPOSITORY_CONFIG, repo_number).get("type") != "sftp":
        yield ()
        return
    with TemporaryDirectory(dir=RUNTIME) as folder, socket.create_server((LOOPBACK, 0)) as listener:
        key, known_hosts, port = Path(folder, "key"), Path(folder, "known_hosts"), listener.getsockname()[1]
        # One key serves both ends.
        commands.output(("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)), QUERY_TIMEOUT_S)
        known_hosts.write_text(f"[{LOOPBACK}]:{port} {key.with_suffix('.pub').read_text()}")
        login = (f"HostKey={key}", f"AuthorizedKeysFile={key}.pub", f"ForceCommand={PROGRAM} sftp {repo_number}")
        sshd = (*SSHD, *(f"-o{option}" for option in (*SSHD_OPTIONS, *login)))
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for _ in range(MAX_SESSIONS):
            run_in_background(_serve_sessions, listener, sshd)
        options = {
            "host": LOOPBACK,
            "host-port": port,
            "host-user": key.owner(),
            "private-key-file": key,
            "known-host": known_hosts,
        }
        try:
            yield tuple(f"--repo{repo_number}-sftp-{name}={value}" for name, value in options.items())
        finally:
            # Closing alone would not wake the threads that accept.
            listener.shutdown(socket.SHUT_RDWR)


def _serve_sessions(listener: socket.socket, sshd: commands.Argv) -> None:
    with suppress(OSError):
        while True:
            with listener.accept()[0] as connection:
                commands.run(sshd, DATA_TIMEOUT_S, stdin=connection.fileno(), stdout=connection.fileno())
