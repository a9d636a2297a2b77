"""The command line: one function for each verb; wires everything else together."""

import atexit
import gc
import signal
import sys
from typing import Annotated

import typer

from holdfast import __version__
from holdfast.cli.dispatch import VerbGroup
from holdfast.cli.ownership import files_owned_by_user

app = typer.Typer(
    name="holdfast",
    cls=VerbGroup,
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _print_version(wanted: bool) -> None:
    if wanted:
        typer.echo(f"holdfast {__version__}")
        raise typer.Exit


@app.callback()
def holdfast(
    _version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Print the version.")
    ] = False,
) -> None:
    """High availability for ordinary Debian servers: one file in, a running stack out, and a measured proof."""


def main() -> None:
    """Run the command line. Exit codes are those of `Exit`."""
    # Ctrl-C waits until `VerbGroup.invoke` can answer it: Typer would end without a word.
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    # A command makes many values and few that die: looking for those takes a tenth of its time.
    gc.set_threshold(50_000, 20, 20)
    # At its end Python would look once more, through all that was imported: another tenth.
    atexit.register(gc.freeze)
    for stream in (sys.stdout, sys.stderr):
        # A sign that the terminal does not know becomes a question mark, not a traceback.
        stream.reconfigure(errors="replace")  # type: ignore[union-attr]
    with files_owned_by_user():
        app()
