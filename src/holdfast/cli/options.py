"""The options that several commands share, and the printing of a command's result or error."""

import json
import sys
from collections.abc import Mapping
from datetime import UTC, datetime
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.console import RenderableType

from holdfast.cli.terminal import escape_control_chars, print_error, say, show, show_plain, stderr_console
from holdfast.common.errors import Exit, KnownError, UsageError

_FILE_HELP = "The cluster file, or - for standard input."
FileOption = Annotated[Path, typer.Option("--file", "-f", envvar="HOLDFAST_FILE", help=_FILE_HELP, show_default=True)]
_APP_HELP = "The application, when the file has several."
AppOption = Annotated[str, typer.Option("--app", help=_APP_HELP, show_default=False)]
TimeoutOption = Annotated[
    float, typer.Option("--timeout", min=1, help="Seconds to wait for an unhealthy member that makes no progress.")
]
SiteOption = Annotated[
    str,
    typer.Option(
        "--site",
        help="With --from: the old site's URL, unless it has a public certificate on port 443. "
        "https+insecure:// skips the certificate's check, and http:// forwards visitors unencrypted.",
    ),
]
WithoutOption = Annotated[list[str] | None, typer.Option("--without", help="Skip this host. May be repeated.")]
ListsOption = Annotated[
    Path | None,
    typer.Option("--lists", help="Read vulnerability lists from this folder instead of downloading them."),
]
TakeOverOption = Annotated[
    bool,
    typer.Option("--take-over", help="Permanently stop services that conflict with the cluster; their data stays."),
]
SkipPreflightOption = Annotated[
    bool,
    typer.Option("--skip-preflight", help="Skip the checks of new servers, if they reject a suitable one."),
]
SeedOption = Annotated[
    int | None, typer.Option("--seed", min=0, max=2_147_483_647, help="Repeat the random choices of an earlier run.")
]
FromOption = Annotated[
    str,
    typer.Option(
        "--from", help="Use another site's off-site backups. Give its name, or its number if it was removed."
    ),
]


def parse_time(option: str, text: str, now: datetime) -> datetime:
    """Parse an ISO 8601 time, and return it in UTC. A time without an offset is taken as local time.

    Raises UsageError, which names ``option``, if ``text`` is invalid or the time is after ``now``.
    """
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise UsageError(
            f"{option} {text}: not a time; write it like '2026-12-18 14:03:00' or '… 14:03:00+01:00'"
        ) from None
    if moment.timestamp() > now.timestamp():
        raise UsageError(f"{option} {text}: that is in the future; it is {now:%Y-%m-%d %H:%M:%S %Z} now")
    return moment.astimezone(UTC)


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
YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]


def emit(output_format: Format, data: Mapping[str, Any], renderable: RenderableType) -> None:
    """Print a command's result on stdout: either ``data`` as JSON with a schema version, or ``renderable``."""
    if output_format is Format.JSON:
        print_json({"schema_version": 1, **data})
    else:
        show(renderable)


def print_json(data: object) -> None:
    """Print ``data`` as JSON on stdout."""
    # Escape non-ASCII characters unless stdout is UTF-8. A JSON parser restores them from the escapes.
    ascii_only = sys.stdout.encoding.lower().replace("-", "") != "utf8"
    show_plain(escape_control_chars(json.dumps(data, indent=2, ensure_ascii=ascii_only)))


def report_error(error: KnownError | OSError, context: typer.Context) -> typer.Exit:
    """Print the error that ended a command, also as JSON if requested. Return the `typer.Exit` to raise."""
    known_error = error if isinstance(error, KnownError) else _to_known_error(error)
    if known_error.exit is Exit.INTERRUPTED and stderr_console.is_terminal:
        # The terminal has echoed ^C without a newline, so start a new line for the message.
        say("")
    print_error(str(known_error))
    if context.meta.get(Format.__name__) is Format.JSON and known_error.exit is not Exit.INTERRUPTED:
        emit(Format.JSON, {"errors": known_error.faults()}, "")
    return typer.Exit(known_error.exit)


def _to_known_error(error: OSError) -> KnownError:
    if error.filename:
        return KnownError(f"{error.filename}: {(error.strerror or str(error)).lower()}")
    return KnownError(str(error))
