"""The text of a MySQL dump as statements. Nothing here is a command: what a client would do with a line is not known.

Dumps come from mysqldump, mariadb-dump, phpMyAdmin, Adminer and others, so line ends mean nothing.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from functools import cache

from holdfast.model.dump import Statement, Text

# (No possessive groups, such as (…)*+: Python 3.11.2, which Debian 12 has, reads them wrongly.)
STRING = rb"""'[^'\\]*+(?:\\.[^'\\]*+)*'|"[^"\\]*+(?:\\.[^"\\]*+)*\""""
_NAME = rb"`[^`]*+`"
_DELIMITER = re.compile(rb"delimiter[ \t]+(\S+)", re.IGNORECASE)
# A comment that is code for some servers.
_CODE = (b"/*!", b"/*M!")
# The first line of mariadb-dump, which forbids the client's commands. It has no delimiter, and once had no M.
SANDBOX = rb"/*M!999999\- enable the sandbox mode */"
_SANDBOXES = (SANDBOX, SANDBOX.replace(b"M!", b"!"))
# So much must be seen of what stops the search to know what it is.
_SIGN = 4
# A text in a row; or a name or a double-quoted string, which may have a quote in it.
_LITERAL = re.compile(_NAME + rb"|'([^'\\]*+(?:(?:\\.|'')[^'\\]*+)*)'|" + STRING, re.DOTALL)
_ROW = re.compile(rb"(?:\)\s*,|\bVALUES?)\s*\(", re.IGNORECASE)
_ESCAPED = re.compile(rb"\\.|''", re.DOTALL)
_SPECIAL = re.compile(rb"[\\'\0\n\r\x1a]")
_ESCAPES = {b"\\": rb"\\", b"'": rb"\'", b"\0": rb"\0", b"\n": rb"\n", b"\r": rb"\r", b"\x1a": rb"\Z"}
_MEANINGS = {each: sign for sign, each in _ESCAPES.items()} | {rb"\t": b"\t", rb"\b": b"\b"}
_MEANINGS |= {each: each for each in (rb"\%", rb"\_")}


@cache
def _plain(first: bytes) -> re.Pattern[bytes]:
    """Return all that is passed over at once: up to what may be a comment, or the ``first`` sign of a delimiter."""
    slash = rb"" if first == b"/" else rb"|/(?=[^*])"
    parts = rb"[^'\"`/#" + re.escape(first) + rb"-]++", STRING, _NAME, rb"-(?=[^-])" + slash
    return re.compile(rb"(?:" + rb"|".join(parts) + rb"){0,9999}", re.DOTALL)


def statements(pieces: Iterable[bytes]) -> Iterator[Statement]:
    """Yield the statements of a dump without what divides them. Raises DumpError when the last one has no end."""
    text, delimiter = Text(pieces), b";"
    while True:
        text.skip_blanks()
        while len(text) < len(SANDBOX) and text.more():
            pass
        if not len(text):
            return
        line, begin = text.line, text.buffer[text.at : text.at + len(b"delimiter")]
        if begin.startswith(b"#") or _is_comment(begin):
            yield Statement(text.take_line(), line)
        elif begin.lower() == b"delimiter":
            found = _DELIMITER.match(text.take_line())
            delimiter = found[1] if found else delimiter
        elif text.buffer.startswith(_SANDBOXES, text.at) or (begin.startswith(b"/*") and not begin.startswith(_CODE)):
            text.take_to(text.behind(b"*/", 2))
        else:
            statement = text.take_to(_end(text, delimiter))
            text.take(len(delimiter))
            if statement:
                yield Statement(statement, line)


def texts_in(insert: bytes) -> Iterator[bytes]:
    """Yield the texts of a statement as the database would keep them."""
    return (_unescaped(each[1]) for each in _LITERAL.finditer(insert) if each[1] is not None)


def with_texts(insert: bytes, change: Callable[[bytes, int], bytes]) -> bytes:
    """Return a statement with other texts; ``change`` also gets each one's place in its row. The rest stays."""
    column = done = 0

    def literal(found: re.Match[bytes]) -> bytes:
        nonlocal column, done
        *rows, between = _ROW.split(insert[done : found.start()])
        column, done = (0 if rows else column) + between.count(b","), found.end()
        if not found[1] or (new := change(old := _unescaped(found[1]), column)) == old:
            return found[0]
        return b"'" + _SPECIAL.sub(lambda sign: _ESCAPES[sign[0]], new) + b"'"

    return _LITERAL.sub(literal, insert)


def _unescaped(text: bytes) -> bytes:
    return _ESCAPED.sub(lambda found: _MEANINGS.get(found[0], found[0][1:]), text)


def _end(text: Text, delimiter: bytes) -> int:
    """Return how long the statement at the front is; -1 when it has no end."""
    plain, at = _plain(delimiter[:1]), 0
    while True:
        at = text.pass_over(plain, at)
        if len(text) - at < _SIGN and text.more():
            continue
        sign = text.buffer[text.at + at : text.at + at + max(_SIGN, len(delimiter))]
        if sign.startswith(delimiter):
            return at
        if not sign or (sign[:1] in b"'\"`" and not text.more()):
            return -1
        if sign.startswith(b"/*") and not sign.startswith(_CODE):
            at = text.behind(b"*/", at + 2)
        elif sign.startswith(b"#") or _is_comment(sign):
            at = text.find(b"\n", at)
        elif sign[:1] not in b"'\"`":
            at += 1
        if at < 0:
            return -1


def _is_comment(text: bytes) -> bool:
    return text.startswith(b"--") and (len(text) == 2 or text[2:3].isspace())
