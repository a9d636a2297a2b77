"""Decide which statements of a PostgreSQL dump to load. The importing role has no rights beyond its own database."""

import re
from collections.abc import Container, Iterable, Iterator
from itertools import chain

from holdfast.components.postgres.dump_archive import MAGIC, archive_to_text
from holdfast.components.postgres.dump_extensions import must_be_listed, parse_created_extension
from holdfast.components.postgres.dump_text import STRING, split_statements
from holdfast.model.dump import TRUNCATED_MESSAGE, DumpContents, DumpError, Statement

_IDENTIFIER = rb'(?:"(?:[^"]|"")+"|[\w$]+)'
_QUALIFIED_NAME = rb"((?:" + _IDENTIFIER + rb"\.)?" + _IDENTIFIER + rb")"
_TABLE_STATEMENT = re.compile(
    rb"(?:CREATE\s+TABLE\s+(?:IF\s+NOT\s+EXISTS\s+)?|COPY\s+|INSERT\s+INTO\s+)" + _QUALIFIED_NAME, re.IGNORECASE
)
_CREATE_VIEW = re.compile(rb"CREATE\s+(?:OR\s+REPLACE\s+|MATERIALIZED\s+)?VIEW\s+" + _QUALIFIED_NAME, re.IGNORECASE)
_UNLOGGED = re.compile(
    rb"CREATE\s+UNLOGGED\s+(?=\w+\s+(?:IF\s+NOT\s+EXISTS\s+)?" + _QUALIFIED_NAME + rb")", re.IGNORECASE
)
_DATABASE_SETTING = re.compile(rb"ALTER\s+DATABASE\s+" + _IDENTIFIER + rb"\s+SET\s+(\S+)", re.IGNORECASE)
_STRING = re.compile(STRING, re.DOTALL)
_BETWEEN_ROWS = re.compile(rb"\)\s*,\s*\(")
_CREATE_SCHEMA = re.compile(rb"CREATE\s+SCHEMA\s+(?:IF\s+NOT\s+EXISTS\s+)?" + _QUALIFIED_NAME, re.IGNORECASE)
_SEARCH_PATH = re.compile(rb"SET\s+search_path\s*(?:=|TO)\s*" + _QUALIFIED_NAME, re.IGNORECASE)
_CONNECT = re.compile(rb"\\c(?:onnect)?\s+(?:-\S+\s+)*(\S.*)")
# The psql meta-commands that pg_dump writes. `\connect` is handled separately; all others make the import fail.
_HARMLESS_COMMANDS = (b"\\restrict", b"\\unrestrict", b"\\encoding")
# The comments with which a dump begins and ends. In the output of pg_dumpall, such pairs are nested.
_BOUNDARY_COMMENT = re.compile(rb"-- PostgreSQL database (?:cluster )?dump(?P<end> complete)?")

# Statements that are left out, each with the description that the user sees. Privileges are not imported, because the
# application owns everything. Server-wide objects are not imported either.
_SKIPPED_WITH_NOTE = {
    "GRANT": "privileges of other users",
    "REVOKE": "privileges of other users",
    "ALTER DEFAULT": "privileges of other users",
    "CREATE ROLE": "users",
    "CREATE USER": "users",
    "ALTER ROLE": "users",
    "ALTER USER": "users",
    "DROP ROLE": "users",
    "CREATE TABLESPACE": "tablespaces",
    "CREATE SUBSCRIPTION": "subscriptions to other servers",
    "ALTER SUBSCRIPTION": "subscriptions to other servers",
}
_SKIPPED_SILENTLY = {
    "START TRANSACTION", "SET ROLE", "SET SESSION", "RESET SESSION", "SET DEFAULT_TABLESPACE",
    "CREATE DATABASE", "ALTER DATABASE", "DROP DATABASE", "COMMENT DATABASE", "COMMENT EXTENSION", "SECURITY LABEL",
}  # fmt: skip
# pg_dump writes these statements around large objects. They are left out too, because the whole dump is loaded in one
# transaction.
_TRANSACTION_CONTROL = ("BEGIN", "COMMIT", "END", "ABORT", "ROLLBACK")
# Dumps of PostgreSQL 18 may contain statistics. They are recomputed after the load.
_STATISTICS = re.compile(rb"SELECT \* FROM pg_catalog\.pg_restore_\w+_stats\b")
_OWNER = re.compile(rb"\bOWNER\s+TO\s+(" + _IDENTIFIER + rb")\s*$", re.IGNORECASE)
# Statements that may fail without ending the load: some need a superuser, and the rest of a dump seldom depends on
# them.
OPTIONAL_STATEMENTS = {
    "SET", "CREATE EXTENSION", "CREATE PUBLICATION", "ALTER PUBLICATION", "CREATE EVENT", "ALTER EVENT",
    "CREATE POLICY", "CREATE SERVER", "CREATE FOREIGN", "CREATE LANGUAGE", "CREATE PROCEDURAL", "COMMENT SCHEMA",
}  # fmt: skip


def leading_keywords(text: bytes) -> str:
    """Return a statement's first two words in upper case, ignoring OR, REPLACE and ON."""
    tokens = re.findall(r"\w+", text[:200].decode(errors="replace").upper())
    keywords = [token for token in tokens if token not in ("OR", "REPLACE", "ON")][:2]
    return " ".join(keywords)


def _find_entry(keywords: str, entries: Container[str]) -> str:
    """Look up a statement's ``keywords`` in ``entries``: both words together, or else only the first.

    Returns the entry that was found, or "".
    """
    return next((entry for entry in (keywords, keywords.partition(" ")[0]) if entry in entries), "")


def is_optional_statement(text: bytes) -> bool:
    """Return whether a load may continue if this statement fails."""
    return _find_entry(leading_keywords(text), OPTIONAL_STATEMENTS) != ""


class DumpTranslator:
    """One pass over a dump that filters and rewrites its statements, and summarises them in ``contents``."""

    def __init__(self) -> None:
        self.contents = DumpContents()
        self._database = self._schema_prefix = b""

    def translate(self, chunks: Iterable[bytes]) -> Iterator[Statement]:
        """Yield the statements to run. Raises DumpError if the dump is truncated or has more than one database."""
        nesting_depth, is_complete = 0, False
        for statement in split_statements(as_text(chunks)):
            if boundary := _BOUNDARY_COMMENT.fullmatch(statement.text):
                nesting_depth += -1 if boundary["end"] else 1
                is_complete = bool(boundary["end"]) and nesting_depth <= 0
            elif statement.text.startswith(b"\\"):
                self._check_meta_command(statement)
            elif not statement.text.startswith(b"--"):
                is_complete = False
                if translated_statement := self._translate_statement(statement):
                    yield translated_statement
        if not is_complete:
            raise DumpError(TRUNCATED_MESSAGE)

    def _check_meta_command(self, command: Statement) -> None:
        if match := _CONNECT.match(command.text):
            if self._database:
                reason = f"the dump has several databases: {_decode(self._database)} and {_decode(match[1])}"
                raise DumpError(f"{reason} (line {command.line}). Dump only the application's database: pg_dump NAME")
            self._database = match[1]
        elif not command.text.startswith(_HARMLESS_COMMANDS):
            problem = f"line {command.line} is a psql command that no dump contains: {_decode(command.text[:60])}"
            raise DumpError(f"{problem}. It was not run. Check the file's origin")

    def _translate_statement(self, statement: Statement) -> Statement | None:
        text, keywords = statement.text, leading_keywords(statement.text)
        if match := _DATABASE_SETTING.match(text):
            self.contents.record_change("left out, as these are settings of the old database", _decode(match[1]))
        if (extension := parse_created_extension(text)[0]) and must_be_listed(extension):
            self.contents.record_change("left out unless listed under the database layer's `extensions`", extension)
        if match := _UNLOGGED.match(text):
            self.contents.record_change(
                "changed from UNLOGGED to LOGGED, because a switchover empties unlogged tables", _decode(match[1])
            )
            return self._translate_statement(Statement(b"CREATE " + text[match.end() :], statement.line))
        if _STATISTICS.match(text) or keywords in _SKIPPED_SILENTLY or _find_entry(keywords, _TRANSACTION_CONTROL):
            return None
        if entry := _find_entry(keywords, _SKIPPED_WITH_NOTE):
            self.contents.record_change("left out", _SKIPPED_WITH_NOTE[entry])
            return None
        if keywords.startswith("ALTER") and (owner := _OWNER.search(text)):
            self.contents.record_change(
                "the application now owns the objects of these roles", _decode(owner[1]).strip('"')
            )
            return None
        if match := _CREATE_SCHEMA.match(text):
            return Statement(b"CREATE SCHEMA IF NOT EXISTS " + match[1], statement.line)
        if match := _SEARCH_PATH.match(text):
            self._schema_prefix = match[1] + b"."
        if view := _CREATE_VIEW.match(text):
            self.contents.views.add(self._qualify(view[1]))
        if match := _TABLE_STATEMENT.match(text):
            return self._count_statement_rows(statement, match[1])
        return statement

    def _qualify(self, name: bytes) -> str:
        unquoted_parts = re.sub(rb'"(?:[^"]|"")+"', b"", name)
        if b"." in unquoted_parts:
            return _decode(name)
        schema_prefix = self._schema_prefix or b"public."
        return _decode(schema_prefix + name)

    def _count_statement_rows(self, statement: Statement, name: bytes) -> Statement:
        table = self._qualify(name)
        if statement.rows is not None:
            return Statement(statement.text, statement.line, self._count_copy_rows(table, statement.rows))
        is_insert = statement.text[:6].upper() == b"INSERT"
        row_count = 0
        if is_insert:
            text_without_strings = _STRING.sub(b"", statement.text)
            row_count = len(_BETWEEN_ROWS.findall(text_without_strings)) + 1
        self.contents.add_rows(table, row_count)
        return statement

    def _count_copy_rows(self, table: str, rows: Iterable[bytes]) -> Iterator[bytes]:
        self.contents.add_rows(table, 0)
        for chunk in rows:
            self.contents.add_rows(table, chunk.count(b"\n"))
            yield chunk


def as_text(chunks: Iterable[bytes]) -> Iterable[bytes]:
    """Return a dump as text, whichever format it has."""
    iterator = iter(chunks)
    first_chunk = next(iterator, b"")
    all_chunks = chain((first_chunk,), iterator)
    return archive_to_text(all_chunks) if first_chunk.startswith(MAGIC) else all_chunks


def _decode(text: bytes) -> str:
    return text.decode(errors="replace")
