"""Expected errors, and the exit codes that report them to other programs."""

from enum import IntEnum
from typing import Any


class Exit(IntEnum):
    """Exit codes, the same for every command."""

    OK = 0
    ERROR = 1
    USAGE = 2
    DEGRADED = 3
    # A safety rule is violated, for example by two leaders.
    UNSAFE = 4
    UNKNOWN = 5
    DRIFT = 6
    # Holdfast does not suit the project, or a server does not meet the requirements.
    UNFIT = 7
    # Somebody else is changing the cluster.
    LOCKED = 75
    INTERRUPTED = 130


class KnownError(Exception):
    """An expected error. The message says what failed, where, why, and what to try.

    The CLI prints the message without a traceback, and exits with the code in the attribute ``exit``.
    """

    exit = Exit.ERROR

    def faults(self) -> list[dict[str, Any]]:
        """Return the individual errors that this exception reports, as JSON data.

        Each has the key "text". A subclass may add the keys "file", "line", "column" and "hint".
        """
        return [{"text": str(self)}]


class UsageError(KnownError):
    """The command line refers to something that does not exist."""

    exit = Exit.USAGE


class StoppedError(KnownError):
    """Ctrl-C interrupted an operation. The message says how to continue."""

    exit = Exit.INTERRUPTED
