"""The ``show version`` command, which needs no cluster file."""

from holdfast import __version__
from holdfast.cli.options import Format, OutputOption, emit


def show_version(output: OutputOption = Format.TEXT) -> None:
    """Print the version."""
    emit(output, {"version": __version__}, f"holdfast {__version__}")
