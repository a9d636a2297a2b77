"""Read ``.env`` files. Their values are secrets, so no error quotes any text of the file."""

import io
import re
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from pathlib import PurePath

from dotenv.parser import Binding, parse_stream

from holdfast.config.errors import LocatedError, SpecError, decode_text
from holdfast.config.fields import VARIABLE

# Linux starts no program with a variable of more than 128 KiB.
MAX_VALUE_BYTES = 120_000
NAME_HINT = "use letters, digits and _, and no digit at the start"
_SYNTAX_HINT = "write NAME=VALUE; a value with quotes or several lines goes into quotes of the other kind"
_LITERAL_HINT = "if the text is meant as it is, put the value in single quotes"
_SPECIAL = re.compile(r"\\(?P<escaped>.)|\$\{(?P<braced>[^}]*)\}|\$(?P<bare>\w+)")
# What a backslash means before these characters in double quotes. Without quotes, it escapes only $.
_ESCAPES = {"n": "\n", "r": "\r", "t": "\t", **{char: char for char in "\\\"'$`"}}


def read_assignments(text: str) -> dict[str, str]:
    """Return the variables of a file for a guess: lines that cannot be read are skipped, and nothing is expanded."""
    bindings = parse_stream(io.StringIO(text.removeprefix("\ufeff")))
    return {binding.key: binding.value for binding in bindings if binding.key and binding.value is not None}


def parse_env_file(place: str, content: bytes) -> dict[str, str]:
    """Return the variables of a file, which errors call ``place``. Raises SpecError with all its errors.

    Outside single quotes, ``${NAME}`` and ``$NAME`` stand for a variable above. The last of two assignments counts.
    """
    if content.startswith((BOM_UTF16_LE, BOM_UTF16_BE)):
        # PowerShell redirects output in this encoding.
        content = content.decode("utf-16").encode()
    values: dict[str, str] = {}
    errors = []
    for binding in parse_stream(io.StringIO(decode_text(PurePath(place), content), newline=None)):
        try:
            if binding.key or binding.error:
                values[binding.key or ""] = _read_value(binding, values)
        except ValueError as error:
            # The parser counts the empty lines before a statement as part of it.
            text = binding.original.string
            line = binding.original.line + text.removesuffix(text.lstrip()).count("\n")
            errors.append(LocatedError(place, line, 1, *error.args))
    if errors:
        raise SpecError(errors)
    return values


def check_value(value: str) -> str:
    """Return a value if a process can have it in its environment. Raises ValueError with a message and a hint."""
    if "\0" in value:
        raise ValueError("the value has a NUL character", "encode binary data, for example with base64")
    if len(value.encode()) > MAX_VALUE_BYTES:
        raise ValueError(f"the value has more than {MAX_VALUE_BYTES} bytes", "give the application a file instead")
    return value


def _read_value(binding: Binding, earlier_values: dict[str, str]) -> str:
    if binding.key is None or binding.value is None:
        raise ValueError("this line cannot be read", _SYNTAX_HINT)
    if not re.fullmatch(VARIABLE, binding.key):
        raise ValueError("this is not the name of a variable", NAME_HINT)
    written = binding.original.string.partition("=")[2]
    if written.lstrip().startswith("`"):
        raise ValueError("programs disagree about backticks", _LITERAL_HINT)
    # The parser's own value would not do: it halves the backslashes in single quotes, unlike shells, Node and
    # Compose, and no longer shows which backslash in double quotes escapes a $.
    quoted = re.match(r"""[ \t]*(['"])((?:\\.|[^\\])*?)\1""", written, re.DOTALL)
    if quoted and quoted[1] == "'":
        return check_value(quoted[2].replace("\\'", "'"))

    def expand(match: re.Match[str]) -> str:
        if match["escaped"]:
            return (_ESCAPES if quoted else {"$": "$"}).get(match["escaped"], match[0])
        if match["braced"] is not None and match["braced"] not in earlier_values:
            raise ValueError("${…} must hold the name of a variable above, and nothing else", _LITERAL_HINT)
        # Any other $word is taken as text, because passwords and hashes contain such words.
        return earlier_values.get(match["braced"] or match["bare"], match[0])

    return check_value(_SPECIAL.sub(expand, quoted[2] if quoted else binding.value))
