"""Terminal input and output: data on stdout, messages on stderr, prompts, and error reporting."""

import json
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from enum import StrEnum
from typing import Annotated, Any

import typer
from rich.console import Console, RenderableType

from holdfast.model.errors import Exit, KnownError, StoppedError
from holdfast.model.event import Event


class Format(StrEnum):
    """How data is printed."""

    TEXT = "text"
    JSON = "json"


def _remember_format(context: typer.Context, output_format: Format) -> Format:
    """Store the output format, so that errors are printed in it too, wherever they are caught."""
    context.meta[Format.__name__] = output_format
    return output_format


OutputOption = Annotated[
    Format,
    typer.Option(
        "--output", "-o", callback=_remember_format, is_eager=True, help="Text for people or JSON for programs."
    ),
]
YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask.")]

stdout_console = Console()
stderr_console = Console(stderr=True, highlight=False)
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


def emit(output_format: Format, data: Any, renderable: RenderableType) -> None:
    """Print ``data`` as JSON, or ``renderable`` as text, on stdout."""
    if output_format is Format.JSON:
        # Escape non-ASCII characters unless stdout is UTF-8; JSON loses nothing by that.
        ascii_only = sys.stdout.encoding.lower().replace("-", "") != "utf8"
        sys.stdout.write(json.dumps(data, indent=2, ensure_ascii=ascii_only) + "\n")
    else:
        show(renderable)


def show(renderable: RenderableType) -> None:
    """Print human-readable output on stdout."""
    stdout_console.print(renderable, soft_wrap=True, markup=False, highlight=False)


def print_event(event: Event) -> None:
    """Print an event. A waiting event replaces the previous line on a terminal, and is omitted elsewhere."""
    if not stderr_console.is_terminal:
        if not event.waiting:
            say(event.text)
        return
    clear = "\x1b[1A\x1b[2K" if event.waiting else ""
    sys.stderr.write(clear + strip_control_chars(event.text)[: stderr_console.width - 1] + "\n")


def confirm(question: str, yes: bool) -> None:
    """Ask for confirmation unless ``yes`` is set. Exits if the answer is no or there is no terminal.

    Call this before any change, local or remote: Ctrl-C at the prompt reports that nothing was changed.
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
        say("nothing was changed")
        raise typer.Exit(Exit.ERROR)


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


def report_error(error: KnownError | OSError, context: typer.Context) -> typer.Exit:
    """Print the error that ended a command, also as JSON if requested, and return the matching exit."""
    known_error = error if isinstance(error, KnownError) else _to_known_error(error)
    if known_error.exit is Exit.INTERRUPTED and stderr_console.is_terminal:
        # The terminal has written ^C at the end of the line.
        say("")
    print_error(str(known_error))
    if context.meta.get(Format.__name__) is Format.JSON and known_error.exit is not Exit.INTERRUPTED:
        emit(Format.JSON, {"schema_version": 1, "errors": known_error.faults()}, "")
    return typer.Exit(known_error.exit)


def _to_known_error(error: OSError) -> KnownError:
    if error.filename:
        return KnownError(f"{error.filename}: {(error.strerror or str(error)).lower()}")
    return KnownError(str(error))
