"""Turn the output of mariadb-dump into a portable export that contains no client commands, such as `system`.

The text of routines and triggers is untrusted, and clients split statements by different rules than the server.
So each statement is rewritten in a form that all clients split alike, regardless of the session's ``sql_mode``.
"""

import re
from collections.abc import Iterable, Iterator
from functools import partial

from holdfast.core.contract.hooks.dumps import DumpError
from holdfast.engines.database.mariadb.dump_text import SANDBOX, STRING, split_statements

# --max-allowed-packet is raised because by default mariadb-dump refuses large rows that the server accepts.
DUMP_OPTIONS = (
    *("--single-transaction", "--routines", "--events", "--hex-blob", "--skip-add-locks"),
    *("--dump-history", "--max-allowed-packet=1G", "--"),
)

# Strings, quoted names and comments: clients do not look for commands or delimiters in them.
_QUOTED_OR_COMMENT = re.compile(STRING + rb"|`[^`]*`|#[^\n]*|--(?=\s)[^\n]*|/\*(?!M?!).*?\*/", re.DOTALL)
# Matches a DEFINER clause, or a collation that MySQL lacks. Strings and comments are matched only to skip them.
_NOT_PORTABLE = re.compile(
    _QUOTED_OR_COMMENT.pattern
    + rb"|(?P<definer>\bDEFINER=(?:`[^`]*`)+@`[^`]*` ?)|\b(?P<charset>utf8mb[34])_uca1400_ai_ci\b",
    re.DOTALL,
)
_SQL_MODE = re.compile(rb"/\*!\d+ SET sql_mode +=")
# The modes in which a backslash does not escape the quote that follows it, at least between double quotes.
_LITERAL_BACKSLASH = re.compile(rb"NO_BACKSLASH_ESCAPES|ANSI_QUOTES")
# MySQL's client treats /*M! … */ as a comment, and MariaDB's as code. Both clients split the text alike as long as
# the comment contains only the characters of this pattern.
_MARIADB_ONLY = re.compile(rb"/\*M![\w @=,.]*\*/")
# The words with which a statement may begin. Any other word could be a client command, such as `system` or `source`.
_SQL_START = re.compile(rb"\s*(?:\Z|/\*!|(?:ALTER|COMMIT|CREATE|DO|DROP|INSERT|SELECT|SET)\b)")
# Matches a client command, the delimiter, or text that only some clients treat as a comment.
_UNSAFE = re.compile(rb"\\|;;|;\Z|/\*M!|--[^!-~]")

# The start of an export. Unlike the output of mariadb-dump, it has no empty line after the header.
_EXPORT_START = re.compile(re.escape(SANDBOX) + rb"\n-- MariaDB dump .*\n(?:--.*\n)*-- Server version\t.*\n/\*!")


def is_export(head: bytes) -> bool:
    """Return whether the first bytes of a dump were written by `make_portable`, in any version."""
    return bool(_EXPORT_START.match(head))


def make_portable(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the portable form of a dump made with `DUMP_OPTIONS`. Raises DumpError for an unsafe statement."""
    yield SANDBOX + b"\n"
    backslash_escapes = True
    for statement in split_statements(chunks):
        text = statement.text
        if text.startswith((b"--", b"#")):
            yield text + b"\n"
        elif not text.startswith(b"ALTER DATABASE "):
            if _SQL_MODE.match(text):
                backslash_escapes = not _LITERAL_BACKSLASH.search(text)
                text = re.sub(rb"NO_AUTO_CREATE_USER,|,?NO_AUTO_CREATE_USER", b"", text)
            is_plain_insert = text.startswith(b"INSERT INTO ") and b"/*" not in text
            if not is_plain_insert:
                text = _NOT_PORTABLE.sub(partial(_rewrite_unportable_token, b"/*!" in text), text)
            yield _add_delimiter(_rewrite_escaped_quotes(text, backslash_escapes))


def _rewrite_unportable_token(has_versioned_comment: bool, token: re.Match[bytes]) -> bytes:
    if token["charset"]:
        return token["charset"] + b"_unicode_520_ci"
    # Remove two kinds of comment that clients parse wrongly: a comment nested in a versioned comment (/*! … */), and
    # an optimizer hint (/*+ … */), whose contents MySQL's client interprets.
    if token[0].startswith(b"/*") and (has_versioned_comment or token[0].startswith(b"/*+")):
        return b" "
    return b"" if token["definer"] else token[0]


def _rewrite_escaped_quotes(text: bytes, backslash_escapes: bool) -> bytes:
    """Replace backslash-escaped quotes, whose meaning depends on ``sql_mode``, by doubled ones. Raises DumpError."""

    def rewrite_token(token: re.Match[bytes]) -> bytes:
        literal, quote = token[0], token[0][:1]
        if quote not in b"'\"`" or b"\\" + quote not in literal:
            return literal
        doubled = rb"\\".join(part.replace(b"\\" + quote, 2 * quote) for part in literal.split(rb"\\"))
        if doubled != literal and (quote == b"`" or not backslash_escapes):
            raise _unsafe_statement_error(text)
        return doubled

    return _QUOTED_OR_COMMENT.sub(rewrite_token, text) if b"\\" in text else text


def _add_delimiter(text: bytes) -> bytes:
    """Return a statement with its delimiter. Raises DumpError if a client could run part of it as a command."""
    # Append the delimiter first, to verify that no comment or string swallows it.
    code = _MARIADB_ONLY.sub(b"", _QUOTED_OR_COMMENT.sub(b"?", text + b";"))
    code, has_delimiter = code[:-1], code.endswith(b";")
    has_unclosed_quote = any(quote in code for quote in b"'\"`")
    if not has_delimiter or has_unclosed_quote or not _SQL_START.match(code) or _UNSAFE.search(code):
        raise _unsafe_statement_error(text)
    return b"DELIMITER ;;\n" + text + b";;\nDELIMITER ;\n" if b";" in code else text + b";\n"


def _unsafe_statement_error(text: bytes) -> DumpError:
    return DumpError(
        f"nothing was exported: a client could run a command hidden in {text[:160].decode(errors='replace')!r}. "
        "Drop the object that this statement creates, or rewrite it without a backslash before a quote. "
        "If you did not create that object, the site was hacked"
    )
