"""Read variables from ``.env`` files and JSON. Their values are secrets, so no error quotes any text of the file."""

import io
import json
import re
from pathlib import PurePath
from typing import Any

from dotenv.parser import Binding, parse_stream

from holdfast.config.decoding import decode_text, with_line_feeds
from holdfast.config.errors import LocatedError, SpecError
from holdfast.config.fields import VARIABLE

# Linux starts no program with a variable of more than 128 KiB.
MAX_VALUE_BYTES = 120_000
NAME_HINT = "use letters, digits and _, and no digit at the start"
_SYNTAX_HINT = "write NAME=VALUE; a value with quotes or several lines goes into quotes of the other kind"
_LITERAL_HINT = "if the text is meant as it is, put the value in single quotes"
_JSON_HINT = 'write one object of texts: {"NAME": "VALUE"}'
_HEROKU_HINT = "from Heroku, import the output of heroku config --json; otherwise use double quotes, and write "
# How `heroku config --shell` quotes. It uses double quotes only for a value with an apostrophe or a line feed, and
# leaves a carriage return as it is.
_HEROKU_STATEMENT = re.compile(
    r"""\w+=(?:'(?P<single>(?:[^'\\\n]|\\\\)*+)'|"(?P<double>(?:[^"\\$`!\n]|\\["\\$`!n])*+)")(?P<end>\r?\n?)"""
)
_SURROGATE = re.compile("[\ud800-\udfff]")
_SPECIAL = re.compile(r"\\(?P<escaped>.)|\$\{(?P<braced>[^}]*)\}|\$(?P<bare>\w+)")
# What a backslash means before these characters in double quotes. Without quotes, it escapes only $.
_ESCAPES = {"n": "\n", "r": "\r", "t": "\t", **{char: char for char in "\\\"'$`"}}


def read_assignments(text: str) -> dict[str, str]:
    """Return the variables of a file for a guess: lines that cannot be read are skipped, and nothing is expanded."""
    bindings = parse_stream(io.StringIO(text))
    return {binding.key: binding.value for binding in bindings if binding.key and binding.value is not None}


def parse_env_file(place: str, content: bytes) -> dict[str, str]:
    """Return the variables of a ``.env`` file or of a JSON object. The last of two assignments counts.

    Raises SpecError with all errors of the file, which they call ``place``.
    """
    text = decode_text(PurePath(place), content, keeps_line_ends=True)
    return _parse_json(place, with_line_feeds(text)) if text.lstrip().startswith("{") else _parse_lines(place, text)


def check_value(value: str) -> str:
    """Return a value if a process can have it in its environment. Raises ValueError with a message and a hint."""
    if "\0" in value:
        raise ValueError("the value has a NUL character", "encode binary data, for example with base64")
    if len(value.encode()) > MAX_VALUE_BYTES:
        raise ValueError(f"the value has more than {MAX_VALUE_BYTES} bytes", "give the application a file instead")
    return value


def _parse_json(place: str, text: str) -> dict[str, str]:
    """Return the variables of an object, as `heroku config --json` prints it. Nothing is expanded."""
    try:
        # A number stays as written: 1.10 is not 1.1.
        values: dict[str, Any] = json.loads(text, parse_int=str, parse_float=str)
    except json.JSONDecodeError as error:
        problem = LocatedError(place, error.lineno, error.colno, f"not valid JSON: {error.msg}", _JSON_HINT)
        raise SpecError([problem]) from None
    except RecursionError:
        raise SpecError([LocatedError(place, 1, 1, "the JSON is nested too deeply", _JSON_HINT)]) from None
    errors = []
    for number, (name, value) in enumerate(values.items(), 1):
        try:
            _check_name(name)
            if not isinstance(value, str) or _SURROGATE.search(value):
                raise ValueError("the value is not text", _JSON_HINT)
            check_value(value)
        except ValueError as error:
            message, hint = error.args
            line = text.partition(json.dumps(name))[0].count("\n") + 1
            errors.append(LocatedError(place, line, 1, f"entry {number}: {message}", hint))
    if errors:
        raise SpecError(errors)
    return values


def _parse_lines(place: str, text: str) -> dict[str, str]:
    """Return the variables of a .env file. Outside single quotes, ``${NAME}`` and ``$NAME`` stand for one above."""
    values: dict[str, str] = {}
    errors = []
    for binding in parse_stream(io.StringIO(text)):
        statement = binding.original.string.lstrip()
        try:
            _refuse_ambiguous_quoting(statement)
            if binding.key or binding.error:
                values[binding.key or ""] = _read_value(binding, values)
        except ValueError as error:
            # The parser counts the empty lines before a statement as part of it.
            empty_lines = with_line_feeds(binding.original.string.removesuffix(statement)).count("\n")
            errors.append(LocatedError(place, binding.original.line + empty_lines, 1, *error.args))
    if errors:
        raise SpecError(errors)
    return values


def _refuse_ambiguous_quoting(statement: str) -> None:
    """Raise ValueError if `heroku config --shell` may have written a statement, and means another value by it.

    Each statement is judged alone, because people append that output to files of their own.
    """
    if not (match := _HEROKU_STATEMENT.match(statement)):
        return
    single, double = match["single"] or "", match["double"] or ""
    if "\r" in single + double and match["end"] != "\r":
        raise ValueError("a carriage return in quotes may be part of the value, or end a line", _HEROKU_HINT + "\\r")
    if "\\" in single:
        hint = _HEROKU_HINT + "\\\\ for each backslash and \\$ for $"
        raise ValueError("programs disagree whether \\\\ in single quotes is one backslash or two", hint)
    if "!" in double and ("'" in double or "n" in re.findall(r"\\(.)", double)):
        hint = _HEROKU_HINT + "! without a backslash, or \\\\! with one"
        raise ValueError("programs disagree whether the backslash in \\! is part of the value", hint)


def _check_name(name: str) -> None:
    if not re.fullmatch(VARIABLE, name):
        raise ValueError("this is not the name of a variable", NAME_HINT)


def _read_value(binding: Binding, earlier_values: dict[str, str]) -> str:
    if binding.key is None or binding.value is None:
        raise ValueError("this line cannot be read", _SYNTAX_HINT)
    _check_name(binding.key)
    written = with_line_feeds(binding.original.string).partition("=")[2]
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
