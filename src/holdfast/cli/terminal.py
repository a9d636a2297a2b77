"""The operator's terminal: results on stdout, messages on stderr, and prompts.

All output passes through this module, which removes control characters: any text may quote a project or a server.
"""

import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import typer
from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment

from holdfast.common.errors import KnownError, StoppedError
from holdfast.common.event import Event

# The ANSI escape sequences that move the cursor up one line and erase that line.
_ERASE_PREVIOUS_LINE = "\x1b[1A\x1b[2K"
# C0 and C1 but for newline and tab, Unicode's line separators, and the marks that reorder text from right to left.
_CONTROL_CHARS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u206f]")


def strip_control_chars(text: str) -> str:
    """Remove control characters except newline and tab."""
    return _CONTROL_CHARS.sub("", text)


def escape_control_chars(json_text: str) -> str:
    """Return JSON with escapes in place of the control characters that it may contain as they are."""
    return _CONTROL_CHARS.sub(lambda match: f"\\u{ord(match[0]):04x}", json_text)


class _CleanConsole(Console):
    """A console on which only styles and rich's own cursor movements become escape sequences."""

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        for segment in super().render(renderable, options):
            yield segment if segment.control else Segment(strip_control_chars(segment.text), segment.style)


stdout_console = _CleanConsole(markup=False, emoji=False, highlight=False)
stderr_console = _CleanConsole(markup=False, emoji=False, highlight=False, stderr=True)


def print_error(text: str) -> None:
    """Print an error on stderr."""
    stderr_console.print(text, style="red", soft_wrap=True)


def say(text: str) -> None:
    """Print a message for the operator on stderr."""
    stderr_console.print(text, soft_wrap=True)


def show(renderable: RenderableType) -> None:
    """Print human-readable output on stdout."""
    stdout_console.print(renderable, soft_wrap=True)


def show_plain(text: str, end: str = "\n", to_stderr: bool = False) -> None:
    """Print text without rich's layout, which would expand its tabs."""
    typer.echo(strip_control_chars(text) + end, nl=False, err=to_stderr)


def show_data(line: str) -> None:
    """Print a line of another program's output. A file or a pipe gets its control characters too."""
    typer.echo(strip_control_chars(line) if sys.stdout.isatty() else line)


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
    show_plain(question, end=": ", to_stderr=True)
    return sys.stdin.readline().strip()


@contextmanager
def on_interrupt(resume_hint: str) -> Iterator[None]:
    """Turn Ctrl-C inside the block into a StoppedError that explains how to continue."""
    try:
        yield
    except KeyboardInterrupt:
        raise StoppedError(f"interrupted; {resume_hint}") from None
