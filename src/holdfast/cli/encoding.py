"""Make files and their names UTF-8 in every locale. Only the terminal keeps the locale's encoding."""

import codecs
import os
import sys
from contextlib import suppress

# The -X option in which the restarted interpreter gets the terminal's encoding.
_TERMINAL_OPTION = "holdfast_terminal"


def use_utf8() -> None:
    """Restart the interpreter in UTF-8 mode, unless it uses UTF-8 already. That mode cannot be set later."""
    if not sys.flags.utf8_mode and codecs.lookup(sys.getfilesystemencoding()).name != "utf-8":
        options = ("-Xutf8", f"-X{_TERMINAL_OPTION}={sys.stdout.encoding}")
        argv = (sys.executable, *options, *sys.orig_argv[1:])
        os.execv(sys.executable, list(map(_encode_argument, argv)))  # noqa: S606
    terminal = sys._xoptions.get(_TERMINAL_OPTION)
    for stream in (sys.stdout, sys.stderr):
        # Print a question mark, not a traceback, for characters that the terminal cannot encode.
        stream.reconfigure(encoding=terminal, errors="replace")  # type: ignore[union-attr]
    if sys.stdin:
        is_typed = sys.stdin.isatty() and terminal != "ascii"
        # Refuse invalid input at once. It would otherwise be stored, and fail later.
        sys.stdin.reconfigure(encoding=terminal if is_typed else None, errors="strict")  # type: ignore[union-attr]


def _encode_argument(argument: str) -> bytes:
    """Return an argument in UTF-8. The name of an existing file stays as it is."""
    typed = os.fsencode(argument)
    with suppress(UnicodeDecodeError):
        return typed.decode().encode()
    return typed if os.path.lexists(typed) else argument.encode(errors="surrogateescape")
