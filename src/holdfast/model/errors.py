"""What can go wrong in ways we know, and the exit codes that tell it to other programs."""

from enum import IntEnum
from typing import Any


class Exit(IntEnum):
    """Exit codes, the same for every verb."""

    OK = 0
    ERROR = 1
    USAGE = 2
    DEGRADED = 3
    UNSAFE = 4
    UNKNOWN = 5
    DRIFT = 6
    UNFIT = 7
    LOCKED = 75
    INTERRUPTED = 130


class KnownError(Exception):
    """Something went wrong in a way we know; the message says what, where, why and what to try.

    It is printed in words, never as a traceback, and the command line ends with the code ``exit``.
    """

    exit = Exit.ERROR

    def faults(self) -> list[dict[str, Any]]:
        """Return every single fault as JSON data: ``text``, and ``file``, ``line``, ``column``, ``hint`` if known."""
        return [{"text": str(self)}]


class UsageError(KnownError):
    """The command line asks for something that is not there."""

    exit = Exit.USAGE


class StoppedError(KnownError):
    """Ctrl-C came while something was under way; the message says how to go on."""

    exit = Exit.INTERRUPTED
