"""The command line, with one function for each command."""

import atexit
import gc
import signal
import sys
import traceback
from typing import Annotated

import typer

from holdfast import __version__
from holdfast.cli.dispatch import VerbGroup
from holdfast.cli.encoding import use_utf8
from holdfast.cli.ownership import files_owned_by_user
from holdfast.cli.terminal import show_plain
from holdfast.common.errors import Exit

app = typer.Typer(
    name="holdfast",
    cls=VerbGroup,
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _print_version(requested: bool) -> None:
    if requested:
        show_plain(f"holdfast {__version__}")
        raise typer.Exit


@app.callback()
def holdfast(
    _version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Print the version.")
    ] = False,
) -> None:
    """High availability for ordinary Debian servers: describe a cluster in one file, set it up, and test it."""


def main() -> None:
    """Run the command line. Exit codes are those of `Exit`."""
    use_utf8()
    # Block Ctrl-C until `VerbGroup.invoke` can handle it. If it arrived earlier, Typer would exit without a message.
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    # Collect garbage less often. A command allocates many objects and frees few, so the default thresholds would cost
    # a tenth of its run time.
    gc.set_threshold(50_000, 20, 20)
    # Skip the garbage collection at exit. It would visit every module, and cost another tenth of the run time.
    atexit.register(gc.freeze)
    with files_owned_by_user():
        try:
            app()
        except Exception:
            # Python would print the error's text with its control characters.
            show_plain(traceback.format_exc(), end="", to_stderr=True)
            sys.exit(Exit.ERROR)
