"""The person or program at the other end: data on stdout, talk on stderr, questions, and how a verb ends."""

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


def _remember(context: typer.Context, form: Format) -> Format:
    """An error is told in the same form as data, wherever it is caught."""
    context.meta[Format.__name__] = form
    return form


OutputOption = Annotated[
    Format,
    typer.Option("--output", "-o", callback=_remember, is_eager=True, help="Text for people or JSON for programs."),
]
YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask.")]

out = Console()
talk = Console(stderr=True, highlight=False)
_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")


def harmless(text: str) -> str:
    """Errors and events quote servers, whose words must not steer a terminal. Lines and tabs stay."""
    return _CONTROL.sub("", text)


def complain(text: str) -> None:
    """Print an error, as it is, on stderr."""
    talk.print(harmless(text), style="red", markup=False, soft_wrap=True)


def say(text: str) -> None:
    """Print a sentence for the person at the terminal, on stderr."""
    talk.print(harmless(text), markup=False, soft_wrap=True)


def emit(form: Format, data: Any, picture: RenderableType) -> None:
    """Print data on stdout: JSON for programs or a picture for people."""
    if form is Format.JSON:
        # A terminal or pipe that cannot take every sign gets them as escapes: JSON loses nothing by that.
        plain = sys.stdout.encoding.lower().replace("-", "") != "utf8"
        sys.stdout.write(json.dumps(data, indent=2, ensure_ascii=plain) + "\n")
    else:
        show(picture)


def show(picture: RenderableType) -> None:
    """Print a picture for people on stdout."""
    out.print(picture, soft_wrap=True, markup=False, highlight=False)


def tell(event: Event) -> None:
    """Show an event; repeated waiting replaces its line on a terminal and is silent elsewhere."""
    if not talk.is_terminal:
        if not event.waiting:
            say(event.text)
        return
    clear = "\x1b[1A\x1b[2K" if event.waiting else ""
    sys.stderr.write(clear + harmless(event.text)[: talk.width - 1] + "\n")


def confirm(question: str, yes: bool) -> None:
    """Ask the person at the terminal. Ends the program when the answer is no or nobody can answer.

    Nothing may be changed before, here or on a server: Ctrl-C at the question says that nothing was.
    """
    if yes:
        return
    if not sys.stdin.isatty():
        raise KnownError(f"{question} There is no terminal to confirm on, so nothing was changed; add --yes.")
    try:
        answer = ask(f"{question} [y/N]")
    except KeyboardInterrupt:
        raise StoppedError("interrupted; nothing was changed") from None
    if answer.lower() not in ("y", "yes"):
        say("nothing was changed")
        raise typer.Exit(Exit.ERROR)


def ask(question: str) -> str:
    """Return what the person at the terminal answers; "" at the end of input."""
    sys.stderr.write(f"{question}: ")
    sys.stderr.flush()
    return sys.stdin.readline().strip()


@contextmanager
def under_way(how_to_go_on: str) -> Iterator[None]:
    """While the block changes something, Ctrl-C ends it with a sentence on how to go on."""
    try:
        yield
    except KeyboardInterrupt:
        raise StoppedError(f"interrupted; {how_to_go_on}") from None


def end(error: KnownError | OSError, context: typer.Context) -> typer.Exit:
    """Tell in words why a verb ended, and as JSON where that was asked for; return the exit that says the same."""
    known = error if isinstance(error, KnownError) else _known(error)
    if known.exit is Exit.INTERRUPTED and talk.is_terminal:
        # The terminal has written ^C at the end of the line.
        say("")
    complain(str(known))
    if context.meta.get(Format.__name__) is Format.JSON and known.exit is not Exit.INTERRUPTED:
        emit(Format.JSON, {"schema_version": 1, "errors": known.faults()}, "")
    return typer.Exit(known.exit)


def _known(error: OSError) -> KnownError:
    if error.filename:
        return KnownError(f"{error.filename}: {(error.strerror or str(error)).lower()}")
    return KnownError(str(error))
