"""Split a MySQL dump into statements. No line is ever executed as a client command.

Dumps come from mysqldump, mariadb-dump, phpMyAdmin, Adminer and others. Their layouts differ, so the splitting cannot
rely on line breaks.
"""

import re
from codecs import BOM_UTF8
from collections.abc import Callable, Iterable, Iterator
from functools import cache

from holdfast.core.contract.hooks.dumps import DumpBuffer, Statement
from holdfast.engines.database.mariadb.sql_tokens import Quoting

# Avoid possessive groups such as (…)*+: Python 3.11.2 on Debian 12 matches them incorrectly.
STRING = rb"""'[^'\\]*+(?:\\.[^'\\]*+)*'|"[^"\\]*+(?:\\.[^"\\]*+)*\""""
_QUOTED_NAME = rb"`[^`]*+`"
_DELIMITER = re.compile(rb"delimiter[ \t]+(\S+)", re.IGNORECASE)
# Comments that some servers execute as code.
_VERSIONED_COMMENT_STARTS = (b"/*!", b"/*M!")
# mariadb-dump writes this line first, to disable client commands. No delimiter follows it. Older versions
# write /*! instead of /*M!.
SANDBOX = rb"/*M!999999\- enable the sandbox mode */"
_SANDBOX_VARIANTS = (SANDBOX, SANDBOX.replace(b"M!", b"!"))
# When the scan stops at a possible comment or delimiter, this many bytes are needed to tell which it is.
_LOOKAHEAD_BYTES = 4
# Group 1 is a string value in a row. Quoted names and double-quoted strings are matched only to skip them, because
# they may contain a single quote.
_LITERAL = re.compile(_QUOTED_NAME + rb"|'([^'\\]*+(?:(?:\\.|'')[^'\\]*+)*)'|" + STRING, re.DOTALL)
_ROW_START = re.compile(rb"(?:\)\s*,|\bVALUES?)\s*\(", re.IGNORECASE)
_ESCAPE_SEQUENCE = re.compile(rb"\\.|''", re.DOTALL)
_SPECIAL = re.compile(rb"[\\'\0\n\r\x1a]")
_ESCAPES = {b"\\": rb"\\", b"'": rb"\'", b"\0": rb"\0", b"\n": rb"\n", b"\r": rb"\r", b"\x1a": rb"\Z"}
_UNESCAPES = {escape: char for char, escape in _ESCAPES.items()} | {rb"\t": b"\t", rb"\b": b"\b"}
_UNESCAPES |= {escape: escape for escape in (rb"\%", rb"\_")}


@cache
def _compile_skip_pattern(delimiter_start: bytes, quoting: Quoting) -> re.Pattern[bytes]:
    """Return a pattern that matches SQL text up to the next byte that may begin a comment or the delimiter."""
    ordinary_text = rb"[^'\"`/#" + re.escape(delimiter_start) + rb"-]++"
    minus_sign, division_sign = rb"-(?=[^-])", rb"/(?=[^*])"
    alternatives = [ordinary_text, quoting.pattern, minus_sign]
    if delimiter_start != b"/":
        alternatives.append(division_sign)
    return re.compile(rb"(?:" + rb"|".join(alternatives) + rb"){0,9999}", re.DOTALL)


def split_statements(chunks: Iterable[bytes], get_quoting: Callable[[], Quoting] = Quoting) -> Iterator[Statement]:
    """Yield a dump's statements and line comments, without delimiters. Raises DumpError if the dump is truncated.

    ``get_quoting`` is called before each statement, because a dump changes ``sql_mode`` between them.
    """
    dump, delimiter = DumpBuffer(chunks), b";"
    while True:
        dump.skip_blanks()
        while len(dump) < len(SANDBOX) and dump.read_more():
            pass
        if not len(dump):
            return
        line, head = dump.line, dump.buffer[dump.position : dump.position + len(b"delimiter")]
        if head.startswith(BOM_UTF8):
            dump.take(len(BOM_UTF8))
        elif head.startswith(b"#") or _is_dash_comment(head):
            yield Statement(dump.take_line(), line)
        elif head.lower() == b"delimiter":
            match = _DELIMITER.match(dump.take_line())
            delimiter = match[1] if match else delimiter
        elif dump.buffer.startswith(_SANDBOX_VARIANTS, dump.position) or (
            head.startswith(b"/*") and not head.startswith(_VERSIONED_COMMENT_STARTS)
        ):
            dump.take_to(dump.find_end(b"*/", 2))
        else:
            statement = dump.take_to(_find_statement_end(dump, delimiter, get_quoting()))
            dump.take(len(delimiter))
            if statement:
                yield Statement(statement, line)


def extract_strings(insert: bytes) -> Iterator[bytes]:
    """Yield the string values of a statement, unescaped as the database would store them."""
    return (_unescape(match[1]) for match in _LITERAL.finditer(insert) if match[1] is not None)


def replace_strings(insert: bytes, change: Callable[[bytes, int], bytes]) -> bytes:
    """Return a statement with each string value replaced by ``change(value, column index)``."""
    column = offset = 0

    def replace_literal(match: re.Match[bytes]) -> bytes:
        nonlocal column, offset
        *earlier_rows, text_before_value = _ROW_START.split(insert[offset : match.start()])
        if earlier_rows:
            column = 0
        column += text_before_value.count(b",")
        offset = match.end()
        if not match[1]:
            return match[0]
        old_value = _unescape(match[1])
        new_value = change(old_value, column)
        if new_value == old_value:
            return match[0]
        return b"'" + _SPECIAL.sub(lambda special: _ESCAPES[special[0]], new_value) + b"'"

    return _LITERAL.sub(replace_literal, insert)


def _unescape(text: bytes) -> bytes:
    return _ESCAPE_SEQUENCE.sub(lambda match: _UNESCAPES.get(match[0], match[0][1:]), text)


def _find_statement_end(dump: DumpBuffer, delimiter: bytes, quoting: Quoting) -> int:
    """Return the length of the first statement in ``dump``, or -1 if it is not terminated."""
    skip_pattern, offset = _compile_skip_pattern(delimiter[:1], quoting), 0
    while True:
        offset = dump.skip_matches(skip_pattern, offset)
        if len(dump) - offset < _LOOKAHEAD_BYTES and dump.read_more():
            continue
        start = dump.position + offset
        lookahead = dump.buffer[start : start + max(_LOOKAHEAD_BYTES, len(delimiter))]
        if lookahead.startswith(delimiter):
            return offset
        if not lookahead or (lookahead[:1] in b"'\"`" and not dump.read_more()):
            return -1
        if lookahead.startswith(b"/*") and not lookahead.startswith(_VERSIONED_COMMENT_STARTS):
            offset = dump.find_end(b"*/", offset + 2)
        elif lookahead.startswith(b"#") or _is_dash_comment(lookahead):
            offset = dump.find(b"\n", offset)
        elif lookahead[:1] not in b"'\"`":
            offset += 1
        if offset < 0:
            return -1


def _is_dash_comment(text: bytes) -> bool:
    return text.startswith(b"--") and (len(text) == 2 or text[2:3].isspace())
