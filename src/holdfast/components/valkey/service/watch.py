"""The role of this host's cache, for who asks several times a second: cache-tool watch FACTS

One line for every line of standard input. "master 2": the primary, with two good replicas ("-": they do not matter);
"slave 0"; anything else is no answer.
"""

import socket
import ssl
import sys

from holdfast.host.peers import credentials

from .cache import TIMEOUT_S, Facts, read_cache


class Session:
    """One connection to this host's server that stays open: a process for every question costs too much."""

    def __init__(self, facts: Facts, context: ssl.SSLContext) -> None:
        line = socket.create_connection((facts.own, facts.port), TIMEOUT_S)
        self.line = context.wrap_socket(line, server_hostname=facts.own)
        self.file = self.line.makefile("rb")
        self.say(f"AUTH probe {facts.passwords['probe']}")

    def say(self, words: str) -> str:
        """Send a command; return the first line of its answer. Raises OSError, ValueError for a refusal."""
        self.line.sendall(f"{words}\r\n".encode())
        first = self.file.readline().decode().strip()
        if first[:1] not in ("+", "$"):
            raise ValueError(first or "the connection ended")
        return first

    def info(self) -> dict[str, str]:
        """Return INFO replication as a dictionary."""
        size = int(self.say("INFO replication")[1:])
        text = self.file.read(size + 2).decode()
        return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


def main(path: str) -> None:
    """Answer until standard input ends; the connection is reopened after a failure."""
    facts = read_cache(path).facts
    context, session = credentials(facts.tls), None
    for _ in sys.stdin:
        try:
            session = session or Session(facts, context)
            fields = session.info()
            print(fields["role"], fields.get("min_slaves_good_slaves", "-"), flush=True)
        except (OSError, ValueError, KeyError) as error:
            session = None
            print(f"silent: {type(error).__name__}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
