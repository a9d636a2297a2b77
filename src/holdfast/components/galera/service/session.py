# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""An open session on this host's server, through Debian's own client: a new one for every question costs too much."""

import os
import re
import select
import subprocess
import time

CLIENT = (
    "/usr/bin/mariadb",
    "--no-defaults",
    "--socket=/run/mysqld/mysqld.sock",
    # A socket needs none, and a server whose certificate has expired must be told to read the new one.
    "--skip-ssl",
    "--batch",
    "--raw",
    "--skip-column-names",
    "--unbuffered",
    "--skip-reconnect",
    "--force",
)
# A member that is cut off answers, too; and no parameter of the cluster file changes what is meant here.
_OPENING = (
    "SET SESSION wsrep_dirty_reads = ON, autocommit = ON, sql_mode = '', time_zone = 'SYSTEM', max_statement_time = 0"
)
# Of errors that end a session: the server is gone, or was not there.
_LOST = re.compile(rb"^ERROR (20\d\d|1927|1053|1152) .*\n", re.MULTILINE)


class SilentError(Exception):
    """The server gave no answer; the message says why."""


class StatementError(Exception):
    """The server refused a statement; the message is its own."""


class Session:
    """One session; it is opened when it is needed."""

    def __init__(self) -> None:
        self._client: subprocess.Popen[bytes] | None = None
        self._number = 0

    def ask(self, statement: str, timeout_s: float = 2.5) -> list[str]:
        """Return the rows of an answer. Raises SilentError, StatementError."""
        client = self._client or self._open(timeout_s)
        self._number += 1
        mark = f"end {self._number}"
        lines = self._exchange(client, f"{statement};\nSELECT '{mark}';\n", mark, timeout_s)
        errors = [line for line in lines if line.startswith("ERROR ")]
        if errors:
            raise StatementError(errors[0])
        return lines

    def _open(self, timeout_s: float) -> "subprocess.Popen[bytes]":
        self._client = subprocess.Popen(
            CLIENT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, bufsize=0
        )
        client = self._client
        self._exchange(client, f"{_OPENING};\nSELECT 'open';\n", "open", timeout_s)
        return client

    def _exchange(self, client: "subprocess.Popen[bytes]", text: str, mark: str, timeout_s: float) -> list[str]:
        assert client.stdin
        assert client.stdout
        end, said = time.monotonic() + timeout_s, b""
        try:
            client.stdin.write(text.encode())
            while not said.endswith(f"{mark}\n".encode()):
                left_s = end - time.monotonic()
                if left_s <= 0 or not select.select([client.stdout], [], [], left_s)[0]:
                    raise TimeoutError(f"no answer within {timeout_s:g} s")
                piece = os.read(client.stdout.fileno(), 65536)
                if not piece:
                    raise SilentError(said.decode(errors="replace").strip() or "the session ended")
                said += piece
                # The mark will not come then.
                if lost := _LOST.search(said):
                    raise SilentError(lost[0].decode(errors="replace").strip())
        except (OSError, SilentError) as error:
            self.close()
            raise SilentError(str(error)) from error
        return said.decode(errors="replace").splitlines()[:-1]

    def close(self) -> None:
        """End the session; the next question opens another one."""
        client, self._client = self._client, None
        if client:
            client.kill()
            for stream in (client.stdin, client.stdout):
                if stream:
                    stream.close()
            client.wait()


def quoted(text: str) -> str:
    """Return a text as it stands in a statement."""
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def change_writer(session: Session, former: str, new: str) -> None:
    """Give the writes to a member, if ``former`` still has them. Raises SilentError, StatementError."""
    change = f"UPDATE holdfast.writer SET name = {quoted(new)} WHERE name = {quoted(former)}"  # noqa: S608
    session.ask(change, timeout_s=10.0)
