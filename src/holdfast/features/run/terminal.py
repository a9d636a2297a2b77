"""Connect the operator's standard streams, and the terminal if there is one, to a command on a server."""

import asyncio
import codecs
import os
import re
import signal
import stat
import sys
import termios
import tty
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, nullcontext, suppress
from typing import TextIO

from holdfast.features.run.steps import make_plain
from holdfast.ssh.client import RemoteProcess

# Programs may draw on the screen. The other escape sequences reach the clipboard, the title or the keys, and the
# output may quote an attacker's text.
_UNSAFE_SEQUENCE = re.compile(r"\x1b\][^\x07\x1b\n]*(?:\x07|\x1b\\)|\x1b(?![\[()=>78DEM])|[\x80-\x9f]")


def is_interactive() -> bool:
    """Return whether input and output are both a terminal."""
    return bool(sys.stdin) and sys.stdin.isatty() and sys.stdout.isatty()


async def attach(process: RemoteProcess, has_terminal: bool) -> int:
    """Pass input to a process and print its output until it ends. Return its exit code. Raises WireError."""
    feeder = asyncio.create_task(process.feed(_read_input()))
    try:
        with _raw_terminal(process) if has_terminal else nullcontext():
            await asyncio.gather(
                _print_output(process.stdout, sys.stdout, has_terminal),
                _print_output(process.stderr, sys.stderr, has_terminal),
            )
        return await process.wait()
    finally:
        feeder.cancel()


@contextmanager
def _raw_terminal(process: RemoteProcess) -> Iterator[None]:
    """Leave all keys, including Ctrl-C, to the server's terminal, and keep its size equal to this one's."""
    loop, settings = asyncio.get_running_loop(), termios.tcgetattr(sys.stdin)
    loop.add_signal_handler(signal.SIGWINCH, lambda: process.resize(os.get_terminal_size()))
    tty.setraw(sys.stdin, termios.TCSADRAIN)
    try:
        yield
    finally:
        loop.remove_signal_handler(signal.SIGWINCH)
        # The window may have been closed.
        with suppress(termios.error):
            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, settings)


async def _read_input() -> AsyncIterator[bytes]:
    # A thread could not be cancelled, and non-blocking mode would affect all programs that share the terminal.
    while sys.stdin:
        await _wait_for_input(sys.stdin.fileno())
        if not (chunk := os.read(sys.stdin.fileno(), 2**16)):
            return
        yield chunk


async def _wait_for_input(descriptor: int) -> None:
    # Files and /dev/null are always ready, and cannot be watched.
    mode = os.fstat(descriptor).st_mode
    if os.isatty(descriptor) or stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode):
        loop, is_ready = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(descriptor, is_ready.set)
        try:
            await is_ready.wait()
        finally:
            loop.remove_reader(descriptor)


async def _print_output(chunks: AsyncIterator[bytes], stream: TextIO, has_terminal: bool) -> None:
    """Copy output to a stream: unchanged into a file or pipe, and without harmful sequences to a terminal."""
    decoder, held_back = codecs.getincrementaldecoder("utf-8")("replace"), ""
    async for chunk in chunks:
        data = chunk
        if stream.isatty():
            text = held_back + decoder.decode(chunk)
            # Only the next character shows which kind of sequence an escape begins.
            text, held_back = (text[:-1], "\x1b") if text.endswith("\x1b") else (text, "")
            text = _UNSAFE_SEQUENCE.sub("", text) if has_terminal else make_plain(text)
            data = text.encode(stream.encoding, "replace")
        # A slow reader, such as a pager, must not stop the session's heartbeat.
        await asyncio.to_thread(_write_all, stream.fileno(), data)


def _write_all(descriptor: int, data: bytes) -> None:
    while data:
        data = data[os.write(descriptor, data) :]
