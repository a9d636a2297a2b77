"""The output format of a command, and the report of the error that ends it."""

import json
import sys
from enum import StrEnum
from typing import Annotated, Any

import typer
from rich.console import RenderableType

from holdfast.model.errors import Exit, KnownError
from holdfast.views.terminal import print_error, say, show, stderr_console


class Format(StrEnum):
    """How data is printed."""

    TEXT = "text"
    JSON = "json"


def _remember_format(context: typer.Context, output_format: Format) -> Format:
    """Store the output format in the context, so that `report_error` can print an error in the same format."""
    context.meta[Format.__name__] = output_format
    return output_format


OutputOption = Annotated[
    Format,
    typer.Option(
        "--output", "-o", callback=_remember_format, is_eager=True, help="Text for people or JSON for programs."
    ),
]
YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask.")]


def emit(output_format: Format, data: Any, renderable: RenderableType) -> None:
    """Print ``data`` as JSON, or ``renderable`` as text, on stdout."""
    if output_format is Format.JSON:
        # Escape non-ASCII characters unless stdout is UTF-8. A JSON parser restores them from the escapes.
        ascii_only = sys.stdout.encoding.lower().replace("-", "") != "utf8"
        sys.stdout.write(json.dumps(data, indent=2, ensure_ascii=ascii_only) + "\n")
    else:
        show(renderable)


def report_error(error: KnownError | OSError, context: typer.Context) -> typer.Exit:
    """Print the error that ended a command, also as JSON if requested, and return the matching exit."""
    known_error = error if isinstance(error, KnownError) else _to_known_error(error)
    if known_error.exit is Exit.INTERRUPTED and stderr_console.is_terminal:
        # The terminal has echoed ^C without a newline, so start a new line for the message.
        say("")
    print_error(str(known_error))
    if context.meta.get(Format.__name__) is Format.JSON and known_error.exit is not Exit.INTERRUPTED:
        emit(Format.JSON, {"schema_version": 1, "errors": known_error.faults()}, "")
    return typer.Exit(known_error.exit)


def _to_known_error(error: OSError) -> KnownError:
    if error.filename:
        return KnownError(f"{error.filename}: {(error.strerror or str(error)).lower()}")
    return KnownError(str(error))
