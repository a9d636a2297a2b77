"""Split the text of a PostgreSQL dump into statements and rows, by the lexical rules of PostgreSQL's manual.

The dump is never passed to psql, so the meta-commands in it are never run. A library cannot replace this module: a
live import runs it on servers, which have only the standard library. What a statement means is left to the server.
"""

import re
from collections.abc import Iterable, Iterator

from holdfast.core.contract.hooks.dumps import DumpBuffer, DumpError, Statement

# Matches a semicolon, or a token in which a semicolon is only text. A token that is cut off extends to the end.
# There are no possessive groups, such as (…)*+, because Debian 12's Python 3.11.2 matches them incorrectly.
_TOKEN = re.compile(
    rb"""(?=[-;/'"$eE]) (?:
        ; | --[^\n\r]*+ | /\*
        | '[^']*+'? | "[^"]*+"?
        | (?<![\w$\x80-\xff]) (?:  # not inside a name
            [eE]' [^'\\]*+ (?: (?:\\.|'') [^'\\]*+ )* (?:'|\\?\Z)
            | (?P<tag> \$ (?:[A-Za-z_\x80-\xff][\w\x80-\xff]*+)? \$ ) .*? (?:(?P=tag)|\Z)
        )
    )""",
    re.DOTALL | re.VERBOSE,
)
# The most statements in the body of a rule, or of a function with BEGIN ATOMIC. Each is a reason to scan it again.
MAX_INNER_STATEMENTS = 500
_COMMENT_DELIMITER = re.compile(rb"/\*|\*/")
_FILLERS = {b'"': b'"', b"-": b" ", b"/": b" ", b";": b";"}
# These patterns are for the result of `mask`.
_COPY_FROM_STDIN = re.compile(rb"\bFROM\s+stdin\b", re.IGNORECASE)
_ATOMIC_BODY = re.compile(
    rb"CREATE\s+(?:OR\s+REPLACE\s+)?(?:FUNCTION|PROCEDURE)\b.*?[\s)]BEGIN\s+ATOMIC\s(.*)", re.IGNORECASE | re.DOTALL
)


def split_statements(chunks: Iterable[bytes]) -> Iterator[Statement]:
    """Yield a dump's statements. Raises DumpError.

    The caller must consume the rows of a COPY statement before it asks for the next statement.
    """
    dump = DumpBuffer(chunks)
    while True:
        dump.skip_blanks()
        if len(dump) < 2:
            dump.read_more()
        if not len(dump):
            return
        line, prefix = dump.line, dump.buffer[dump.position : dump.position + 2]
        if prefix == b"--" or prefix.startswith(b"\\"):
            yield Statement(dump.take_line(), line)
            continue
        find_end = _find_comment_end if prefix == b"/*" else _find_statement_end
        # The search starts again after each read. That stays cheap, because each read doubles the buffer.
        while (end := find_end(dump.buffer, dump.position)) < 0 and dump.read_more():
            pass
        text = dump.take_to(end - dump.position).removesuffix(b";")
        if text[:4].upper() == b"COPY" and _COPY_FROM_STDIN.search(mask(text)):
            # The rows begin on the next line.
            dump.take_line()
            dump.take(1)
            yield Statement(text, line, _read_copy_rows(dump))
        elif text and prefix != b"/*":
            yield Statement(text, line)


def mask(statement: bytes) -> bytes:
    """Return a statement in which patterns can find only keywords, plain names and punctuation.

    Every byte of a string becomes ', of a quoted name ", and of a comment a space. All offsets stay the same.
    """
    masked = bytearray(statement)
    for start, end in _find_tokens(statement, 0):
        masked[start:end] = _FILLERS.get(statement[start : start + 1], b"'") * (end - start)
    return bytes(masked)


def _find_tokens(text: bytes, position: int) -> Iterator[tuple[int, int]]:
    """Yield the start and end of each semicolon, string, quoted name and comment."""
    while token := _TOKEN.search(text, position):
        start, position = token.span()
        if text.startswith(b"/*", start):
            end = _find_comment_end(text, start)
            position = end if end >= 0 else len(text)
        yield start, position


def _find_comment_end(text: bytes, start: int) -> int:
    """Return the offset after a block comment, which may contain others; -1 if it is cut off."""
    depth = 0
    for delimiter in _COMMENT_DELIMITER.finditer(text, start):
        depth += 1 if delimiter[0] == b"/*" else -1
        if not depth:
            return delimiter.end()
    return -1


def _find_statement_end(text: bytes, start: int) -> int:
    """Return the offset after the semicolon that ends a statement; -1 if it is cut off."""
    semicolons = (span for span in _find_tokens(text, start) if text.startswith(b";", span[0]))
    for count, (token_start, token_end) in enumerate(semicolons):
        if not _is_unfinished(text[start:token_start]):
            return token_end
        if count >= MAX_INNER_STATEMENTS:
            raise DumpError(
                f"{text[start : start + 60].decode(errors='replace')!r} does not end within {count} statements: "
                "look for a missing bracket or END there, or make the dump again"
            )
    return -1


def _is_unfinished(text: bytes) -> bool:
    """Return whether the semicolon after ``text`` is inside a BEGIN ATOMIC body or the action list of a rule."""
    if text[:6].upper() != b"CREATE":
        return False
    masked = mask(text)
    if body := _ATOMIC_BODY.match(masked):
        # Unlike the END of a CASE, that of the body stands alone between two semicolons.
        return body[1].rpartition(b";")[2].strip().upper() != b"END"
    return masked.count(b"(") > masked.count(b")")


def _read_copy_rows(dump: DumpBuffer) -> Iterator[bytes]:
    """Yield COPY data in chunks of whole lines, up to the end-of-data line."""
    while True:
        while len(dump) < 4 and dump.read_more():
            pass
        if dump.buffer.startswith((b"\\.\n", b"\\.\r\n"), dump.position):
            dump.take_line()
            return
        end = dump.buffer.find(b"\n\\.", dump.position)
        if end < 0:
            # Stop at the last newline, because the line after it may continue in the next chunk.
            end = dump.buffer.rfind(b"\n", dump.position)
        if end >= 0:
            yield dump.take(end + 1 - dump.position)
        elif not dump.read_more():
            raise DumpError(f"the dump ends inside COPY data, on line {dump.line}: make or copy it again")
