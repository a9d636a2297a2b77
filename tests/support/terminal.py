"""A real pseudo-terminal, and somebody who types at it."""

import fcntl
import os
import re
import select
import subprocess
import termios
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress


class Terminal:
    """The operator's side of a terminal in which a command runs."""

    def __init__(self, process: subprocess.Popen[bytes], master: int) -> None:
        self.process, self.master = process, master
        self.screen = b""
        self._position = 0

    def type(self, keys: str) -> None:
        os.write(self.master, keys.encode())

    def resize(self, rows: int, columns: int) -> None:
        termios.tcsetwinsize(self.master, (rows, columns))

    def expect(self, pattern: str, timeout_s: float = 60) -> None:
        """Wait for output after the previous match."""
        deadline_s = time.monotonic() + timeout_s
        while not (match := re.compile(pattern.encode()).search(self.screen, self._position)):
            assert self._read(deadline_s), f"no {pattern!r} in {self.screen[self._position :]!r}"
        self._position = match.end()

    def wait(self, timeout_s: float = 60) -> int:
        deadline_s = time.monotonic() + timeout_s
        while self._read(deadline_s):
            pass
        return self.process.wait(5)

    def is_raw(self) -> bool:
        return not termios.tcgetattr(self.master)[3] & termios.ICANON

    def _read(self, deadline_s: float) -> bool:
        chunk = b""
        # Linux reports the end as an error.
        with suppress(OSError):
            if select.select([self.master], [], [], max(deadline_s - time.monotonic(), 0))[0]:
                chunk = os.read(self.master, 2**16)
        self.screen += chunk
        return bool(chunk)


@contextmanager
def terminal(argv: Sequence[str]) -> Iterator[Terminal]:
    """Run a command in a terminal of 24 rows and 80 columns; it is killed at the end if it is still there."""
    master, slave = os.openpty()
    termios.tcsetwinsize(master, (24, 80))
    process = subprocess.Popen(
        argv,
        stdin=slave,
        stdout=slave,
        stderr=slave,
        start_new_session=True,
        preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
    )
    os.close(slave)
    try:
        yield Terminal(process, master)
    finally:
        process.kill()
        process.wait()
        os.close(master)
