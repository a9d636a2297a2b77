"""Progress output: permanent messages, and a live line that each update replaces."""

import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Self, TextIO

from holdfast.cli.terminal import strip_control_chars
from holdfast.common.progress import format_decimal_size, format_time_left

# Without a terminal, the live line is printed as a plain line at this interval.
PLAIN_LINE_INTERVAL_S = 5.0
TRANSFER_UPDATE_INTERVAL_S = 0.5


@dataclass(slots=True)
class Progress:
    """Writes progress to a terminal, or as plain lines to a file. Leaving a ``with`` block erases the live line."""

    stream: TextIO
    clock: Callable[[], float] = time.monotonic
    _has_live_line: bool = field(default=False, init=False)
    _printed_at_s: float = field(default=float("-inf"), init=False)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self._write(self._erase_sequence())

    def say(self, text: str) -> None:
        """Print a permanent message."""
        self._write(f"{self._erase_sequence()}{strip_control_chars(text)}\n")
        self._has_live_line = False
        self._printed_at_s = self.clock()

    def live(self, text: str) -> None:
        """Replace the live line. Without a terminal, print a plain line at most every PLAIN_LINE_INTERVAL_S."""
        if self.stream.isatty():
            self._write(self._erase_sequence() + strip_control_chars(text)[: shutil.get_terminal_size().columns - 1])
            self._has_live_line = True
        elif self.clock() - self._printed_at_s >= PLAIN_LINE_INTERVAL_S:
            self.say(text)

    def _erase_sequence(self) -> str:
        """Return the ANSI sequence that erases the live line, or "" if there is no such line."""
        return "\r\x1b[2K" if self._has_live_line else ""

    def _write(self, text: str) -> None:
        self.stream.write(text)
        self.stream.flush()


@contextmanager
def show_transfer(label: str, total_bytes: int = 0) -> Iterator[Callable[[int], None]]:
    """Show the progress of a transfer on stderr. ``total_bytes`` is its size, or 0 if that is unknown.

    Yields a function that the transfer must call with the number of bytes done so far.
    """
    started_at_s = shown_at_s = time.monotonic()

    def on_progress(done_bytes: int) -> None:
        nonlocal shown_at_s
        if done_bytes and time.monotonic() - shown_at_s >= TRANSFER_UPDATE_INTERVAL_S:
            shown_at_s = time.monotonic()
            progress.live(f"{label}: {_describe_transfer(done_bytes, total_bytes, shown_at_s - started_at_s)}")

    with Progress(sys.stderr) as progress:
        yield on_progress


def _describe_transfer(done_bytes: int, total_bytes: int, elapsed_s: float) -> str:
    speed = f"{format_decimal_size(done_bytes / elapsed_s)}/s"
    if not total_bytes:
        return f"{format_decimal_size(done_bytes)}, {speed}"
    time_left = format_time_left(elapsed_s * (total_bytes - done_bytes) / done_bytes)
    return f"{done_bytes / total_bytes:.0%} of {format_decimal_size(total_bytes)}, {speed}, {time_left} left"
