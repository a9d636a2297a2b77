"""Progress output: permanent messages, and a live line that each update replaces."""

import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TextIO

# Without a terminal, the live line is printed as a plain line at this interval.
PLAIN_EVERY_S = 5.0


@dataclass(slots=True)
class Progress:
    """Writes progress to a terminal, or as plain lines to a file."""

    stream: TextIO
    clock: Callable[[], float] = time.monotonic
    _has_live_line: bool = field(default=False, init=False)
    _printed_s: float = field(default=float("-inf"), init=False)

    def say(self, text: str) -> None:
        """Print a permanent message."""
        self._write(f"{self._erase_sequence()}{text}\n")
        self._has_live_line = False
        self._printed_s = self.clock()

    def live(self, text: str) -> None:
        """Replace the live line. Without a terminal, print a plain line at most every PLAIN_EVERY_S."""
        if self.stream.isatty():
            self._write(self._erase_sequence() + text[: shutil.get_terminal_size().columns - 1])
            self._has_live_line = True
        elif self.clock() - self._printed_s >= PLAIN_EVERY_S:
            self.say(text)

    def end(self) -> None:
        """Erase the live line."""
        self._write(self._erase_sequence())
        self._has_live_line = False

    def _erase_sequence(self) -> str:
        return "\r\x1b[2K" if self._has_live_line else ""

    def _write(self, text: str) -> None:
        self.stream.write(text)
        self.stream.flush()
