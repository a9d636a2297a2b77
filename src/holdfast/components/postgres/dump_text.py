"""Split the text of a PostgreSQL dump into statements and rows.

The dump is never passed to psql, so the meta-commands in it are never run.
"""

import re
from collections.abc import Iterable, Iterator

from holdfast.model.dump import DumpBuffer, DumpError, Statement

# The patterns avoid possessive groups, such as (…)*+, because Debian 12's Python 3.11.2 matches them incorrectly.
STRING = rb"[eE]'[^'\\]*+(?:\\.[^'\\]*+)*'|'[^']*+'"
# Matches ordinary text, strings and quoted names. It stops at a semicolon, a comment or a dollar quote.
_PLAIN = re.compile(
    rb"(?:[^'\"$/;eE-]++|" + STRING + rb'|"[^"]*+"'
    rb"|[eE](?=[^'])|-(?=[^-])|/(?=[^*])|\$(?=[^$A-Za-z_])){0,9999}",
    re.DOTALL,
)
_DOLLAR_TAG = re.compile(rb"\$(?:[A-Za-z_]\w*)?\$")
_COPY_FROM_STDIN = re.compile(rb"COPY\b.*\bFROM\s+stdin\b", re.IGNORECASE | re.DOTALL)
_ATOMIC = re.compile(rb"\bBEGIN\s+ATOMIC\b", re.IGNORECASE)
_RULE = re.compile(rb"CREATE\s+(?:OR\s+REPLACE\s+)?RULE\b", re.IGNORECASE)
# The number of bytes that must be read ahead to recognise the tag of a dollar quote.
_TAG_BYTES = 64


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
        elif prefix == b"/*":
            dump.take_to(dump.find_end(b"*/", 2))
        else:
            statement = dump.take_to(_statement_length(dump))
            dump.take(1)  # the semicolon
            if _COPY_FROM_STDIN.match(statement[:10_000]):
                # The rows begin on the next line.
                dump.take_line()
                dump.take(1)
                yield Statement(statement, line, _read_copy_rows(dump))
            elif statement:
                yield Statement(statement, line)


def _statement_length(dump: DumpBuffer) -> int:
    """Return the length of the next statement; -1 if it is unterminated."""
    offset = 0
    while True:
        offset = dump.skip_matches(_PLAIN, offset)
        if len(dump) - offset < _TAG_BYTES and dump.read_more():
            continue
        lookahead = dump.buffer[dump.position + offset : dump.position + offset + _TAG_BYTES]
        # `_PLAIN` stops at a quote if the closing quote has not been read yet. It is retried with more data.
        is_at_open_quote = lookahead.startswith((b"'", b'"'))
        if lookahead.startswith(b";"):
            if not _is_unfinished(dump.buffer[dump.position : dump.position + offset]):
                return offset
            offset += 1
        elif not lookahead or (is_at_open_quote and not dump.read_more()):
            return -1
        elif lookahead.startswith(b"--"):
            offset = dump.find(b"\n", offset)
        elif lookahead.startswith(b"/*"):
            offset = dump.find_end(b"*/", offset + 2)
        elif tag := _DOLLAR_TAG.match(lookahead):
            offset = dump.find_end(tag[0], offset + len(tag[0]))
        elif not is_at_open_quote:
            offset += 1
        if offset < 0:
            return -1


def _is_unfinished(text: bytes) -> bool:
    """Return whether the semicolon after ``text`` is inside a BEGIN ATOMIC block or the action list of a rule."""
    if text[:6].upper() != b"CREATE":
        return False
    if _ATOMIC.search(text):
        return not text.endswith(b"\nEND")
    return _RULE.match(text) is not None and text.count(b"(") != text.count(b")")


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
