"""Split an SQL statement into tokens as MariaDB does, and edit it token by token.

Rules for dumps look only at tokens, so they cannot mistake a string, a comment or a quoted name for a keyword. The
SQL libraries for Python do not serve here: they ignore ``sql_mode``, and take the code in /*! … */ for a comment.
"""

import re
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import islice
from typing import NamedTuple

# The `Token.word` of tokens that are neither a bare word nor a symbol. `SKIPPED` is a /*! … */ that MariaDB ignores.
STRING, QUOTED_NAME, VARIABLE, SKIPPED = "'", "`", "@", "/*!"
COMMENT = rb"#[^\n]*|--(?=\s)[^\n]*|/\*(?!M?!).*?\*/"
# MariaDB ignores code that is meant for MySQL 5.7 and later, or for a later MariaDB.
_SKIPPED_CODE = rb"/\*(?:!(?:50[7-9]|5[1-9]\d|[6-9]\d\d)\d\d(?!\d)|M?!(?:1[2-9]|[2-9]\d)\d{4}).*?\*/"
_MODES_WITH_ANSI_QUOTES = {"ANSI_QUOTES", "ANSI", "DB2", "MAXDB", "MSSQL", "ORACLE"}


class Quoting(NamedTuple):
    """How the session's ``sql_mode`` makes the server read backslashes and double quotes."""

    has_escapes: bool = True
    has_ansi_quotes: bool = False

    @classmethod
    @cache
    def of(cls, sql_mode: str) -> "Quoting":
        """Return the quoting of a value of ``sql_mode``."""
        modes = set(sql_mode.upper().split(","))
        return cls("NO_BACKSLASH_ESCAPES" not in modes, bool(modes & _MODES_WITH_ANSI_QUOTES))

    @property
    def pattern(self) -> bytes:
        """Matches a string or a quoted name. A doubled quote ends the match, and begins the next one."""
        # Avoid possessive groups such as (…)*+: Python 3.11.2 on Debian 12 matches them incorrectly.
        escaped, plain = rb"Q[^Q\\]*+(?:\\.[^Q\\]*+)*Q", rb"Q[^Q]*+Q"
        single = escaped if self.has_escapes else plain
        double = plain if self.has_ansi_quotes else single
        return b"|".join((single.replace(b"Q", b"'"), double.replace(b"Q", b'"'), plain.replace(b"Q", b"`")))


DEFAULT_QUOTING = Quoting()


class Token(NamedTuple):
    """A token at the offsets ``start`` to ``end``, inside of ``depth`` parentheses.

    ``word`` is a bare word in upper case, a symbol, or one of the constants above. ``value`` is the text without its
    quotes; backslash escapes remain.
    """

    word: str = ""
    value: str = ""
    start: int = 0
    end: int = 0
    depth: int = 0

    @property
    def is_name(self) -> bool:
        """Whether the token is a quoted name or a bare word."""
        return self.word == QUOTED_NAME or (self.word == self.value.upper() and self.word.isidentifier())


@cache
def _compile_lexer(quoting: Quoting) -> re.Pattern[bytes]:
    quoted = rb"(?:" + quoting.pattern + rb")"
    return re.compile(
        rb"(?P<blank>\s+|%b)|(?P<skipped>%b)|(?P<code_start>/\*M?!\d*)" % (COMMENT, _SKIPPED_CODE)
        + rb"|(?P<quoted>(?=(?P<quote>.))%b(?:(?=(?P=quote))%b)*)" % (quoted, quoted)
        + rb"|(?P<variable>@@?(?:[\w$.]+|%b))|(?P<word>[\w$\x80-\xff]+)|." % quoted,
        re.DOTALL,
    )


def tokenize(text: bytes, quoting: Quoting = DEFAULT_QUOTING) -> Iterator[Token]:
    """Yield the tokens of a statement, without comments and without the markers of /*! … */."""
    lexer, offset, depth, word, is_in_code_comment = _compile_lexer(quoting), 0, 0, "", False
    while match := lexer.match(text, offset):
        offset, value = match.end(), match[0].decode(errors="replace")
        if is_in_code_comment and text.startswith(b"*/", match.start()):
            offset, is_in_code_comment = offset + 1, False
        elif match["code_start"]:
            is_in_code_comment = True
        elif not match["blank"]:
            if match["quoted"]:
                quote = value[0]
                word = QUOTED_NAME if quote == "`" or (quote == '"' and quoting.has_ansi_quotes) else STRING
                value = value[1:-1].replace(2 * quote, quote)
            elif match["word"] and word == ".":
                # After a dot, even a keyword is a name.
                word = QUOTED_NAME
            else:
                word = SKIPPED if match["skipped"] else VARIABLE if match["variable"] else value.upper()
            depth -= word == ")"
            yield Token(word, value, match.start(), offset, depth)
            depth += word == "("


class Sql:
    """A statement, its tokens, and edits to it. With ``limit``, only that many tokens are read."""

    def __init__(self, text: bytes, quoting: Quoting = DEFAULT_QUOTING, limit: int | None = None) -> None:
        self.text, self.tokens = text, list(islice(tokenize(text, quoting), limit))
        self._edits: list[tuple[int, int, bytes]] = []

    def __getitem__(self, index: int) -> Token:
        return self.tokens[index] if 0 <= index < len(self.tokens) else Token()

    def substitute(self, tokens: Sequence[Token], text: bytes = b"") -> None:
        """Put a text in the place of the tokens. The comments and /*! … */ markers between them stay."""
        self._edits += [(token.start, token.end, b"" if index else text) for index, token in enumerate(tokens)]

    def insert(self, offset: int, text: bytes) -> None:
        """Insert a text at an offset of the original statement."""
        self._edits.append((offset, offset, text))

    def render(self) -> bytes:
        """Return the statement with all edits."""
        pieces, offset = [], 0
        for start, end, text in sorted(self._edits, key=lambda edit: edit[:2]):
            pieces += [self.text[offset:start], text]
            offset = end
        return b"".join((*pieces, self.text[offset:]))


def split_clauses(tokens: Sequence[Token]) -> list[list[Token]]:
    """Split tokens at the commas that are not in further parentheses."""
    clauses: list[list[Token]] = [[]]
    for token in tokens:
        if token.word == "," and token.depth == tokens[0].depth:
            clauses.append([])
        else:
            clauses[-1].append(token)
    return list(filter(None, clauses))


def list_words(tokens: Sequence[Token]) -> list[str]:
    """Return the word of each token, or "" for a token in further parentheses."""
    return [token.word if token.depth == tokens[0].depth else "" for token in tokens]


def find_option(tokens: Sequence[Token], *name: str) -> Sequence[Token]:
    """Return the tokens of the first ``NAME [=] value`` that is not in further parentheses; empty if it is absent."""
    words = list_words(tokens)
    for start in range(len(words) - len(name)):
        if tuple(words[start : (end := start + len(name))]) == name:
            return tokens[start : end + (2 if words[end] == "=" else 1)]
    return ()


def quote_name(*names: str) -> str:
    """Return the quoted name of a database, or of an object in a database."""
    return ".".join("`" + name.replace("`", "``") + "`" for name in names)
