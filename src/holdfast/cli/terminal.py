"""The operator's terminal: results on stdout, messages on stderr, and prompts."""

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import typer
from rich.console import Console, RenderableType

from holdfast.common.errors import KnownError, StoppedError
from holdfast.common.event import Event

stdout_console = Console()
stderr_console = Console(stderr=True, highlight=False)
# The ANSI escape sequences that move the cursor up one line and erase that line.
_ERASE_PREVIOUS_LINE = "\x1b[1A\x1b[2K"
_CONTROL_CHARS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")


def strip_control_chars(text: str) -> str:
    """Remove control characters except newline and tab: text quoted from servers must not control the terminal."""
    return _CONTROL_CHARS.sub("", text)


def print_error(text: str) -> None:
    """Print an error on stderr, without interpreting markup."""
    stderr_console.print(strip_control_chars(text), style="red", markup=False, soft_wrap=True)


def say(text: str) -> None:
    """Print a message for the operator on stderr."""
    stderr_console.print(strip_control_chars(text), markup=False, soft_wrap=True)


def show(renderable: RenderableType) -> None:
    """Print human-readable output on stdout."""
    stdout_console.print(renderable, soft_wrap=True, markup=False, highlight=False)


def show_plain(text: str) -> None:
    """Print a line on stdout without rich's layout, which would expand its tabs."""
    typer.echo(text)


def print_event(event: Event) -> None:
    """Print an event of a running command.

    On a terminal, a progress event (``is_progress``) replaces the previous line. Elsewhere it is not printed.
    """
    if not stderr_console.is_terminal:
        if not event.is_progress:
            say(event.text)
        return
    erase_sequence = _ERASE_PREVIOUS_LINE if event.is_progress else ""
    sys.stderr.write(erase_sequence + strip_control_chars(event.text)[: stderr_console.width - 1] + "\n")


def confirm(question: str, yes: bool) -> None:
    """Ask for confirmation unless ``yes`` is set. Raises KnownError if the operator declines or has no terminal.

    Ctrl-C at the prompt raises StoppedError. Both errors say that nothing was changed, so call this function before
    making any change, local or remote.
    """
    if yes:
        return
    if not sys.stdin.isatty():
        raise KnownError(f"{question} There is no terminal to confirm on, so nothing was changed; add --yes.")
    try:
        answer = read_answer(f"{question} [y/N]")
    except KeyboardInterrupt:
        raise StoppedError("interrupted; nothing was changed") from None
    if answer.lower() not in ("y", "yes"):
        raise KnownError("nothing was changed")


def read_answer(question: str) -> str:
    """Prompt the operator and return the answer; "" at the end of input."""
    sys.stderr.write(f"{question}: ")
    sys.stderr.flush()
    return sys.stdin.readline().strip()


@contextmanager
def on_interrupt(resume_hint: str) -> Iterator[None]:
    """Turn Ctrl-C inside the block into a StoppedError that explains how to continue."""
    try:
        yield
    except KeyboardInterrupt:
        raise StoppedError(f"interrupted; {resume_hint}") from None
