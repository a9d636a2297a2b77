"""Decide which statements of a PostgreSQL dump to load. The importing role has no rights beyond its own database."""

import re
from collections.abc import Container, Iterable, Iterator
from itertools import chain

from holdfast.core.contract.hooks.dumps import TRUNCATED_MESSAGE, DumpContents, DumpError, Statement
from holdfast.engines.database.postgres.dump_archive import MAGIC, archive_to_text
from holdfast.engines.database.postgres.dump_extensions import must_be_listed, parse_created_extension
from holdfast.engines.database.postgres.dump_text import mask, split_statements
from holdfast.engines.database.postgres.import_traps import LOCALE_PREFIX, SOLE_OWNER_LINE, Origin, is_setting_kept

# Unless noted, the patterns are for masked statements, so that they never match in a string or a comment.
_IDENTIFIER = rb'(?:"+|[\w$\x80-\xff]+)'
_QUALIFIED_NAME = rb"((?:" + _IDENTIFIER + rb"\.)?" + _IDENTIFIER + rb")"
_TABLE_STATEMENT = re.compile(
    rb"(?:CREATE\s+TABLE\s+(?:IF\s+NOT\s+EXISTS\s+)?|COPY\s+|INSERT\s+INTO\s+)" + _QUALIFIED_NAME, re.IGNORECASE
)
_CREATE_VIEW = re.compile(rb"CREATE\s+(?:OR\s+REPLACE\s+|MATERIALIZED\s+)?VIEW\s+" + _QUALIFIED_NAME, re.IGNORECASE)
_UNLOGGED = re.compile(
    rb"CREATE\s+UNLOGGED\s+(?=\w+\s+(?:IF\s+NOT\s+EXISTS\s+)?" + _QUALIFIED_NAME + rb")", re.IGNORECASE
)
_SETTING = re.compile(
    rb"ALTER\s+(?:DATABASE\s+:?NAME|(?:ROLE|USER)\s+(?P<role>NAME)(?P<here>\s+IN\s+DATABASE\s+NAME)?)"
    rb"\s+SET\s+(?P<name>NAME(?:\.NAME)*)\s*(?:=|TO\b)\s*(?P<value>.*\S)".replace(b"NAME", _IDENTIFIER),
    re.IGNORECASE | re.DOTALL,
)
_DATABASE_OPTION = re.compile(rb"(\w+)\s*=?\s*('+)")
_CLIENT_ENCODING = re.compile(rb"SET\s+client_encoding\s*(?:=|TO)\s*('+|\w+)", re.IGNORECASE)
_AUTHORIZATION = re.compile(rb"SET\s+SESSION\s+AUTHORIZATION\s+('+|" + _IDENTIFIER + rb")", re.IGNORECASE)
_TABLE_GRANT = re.compile(rb"GRANT\b.*\sON\s+TABLE\s.*\sTO\s+(" + _IDENTIFIER + rb")", re.IGNORECASE | re.DOTALL)
_POLICY = re.compile(rb"CREATE\s+POLICY\s+" + _IDENTIFIER + rb"\s+ON\s+" + _QUALIFIED_NAME, re.IGNORECASE)
# Matches, in rows, a whole value that looks like a time in a zone other than UTC.
_LOCAL_TIME = re.compile(rb"(?<![^\t\n'])\d{4}-\d\d-\d\d [\d:.]{8,15}[-+](?!00)[\d:]{2,5}(?=[\t\r\n'])")
_SAMPLE_BYTES = 4096
# Python's names for PostgreSQL's encodings. They are needed to read the names of tables.
_CODECS = {
    **{f"LATIN{number}": f"latin{number}" for number in range(1, 11)},
    **{f"WIN{number}": f"cp{number}" for number in (866, 874, *range(1250, 1259))},
    "KOI8R": "koi8-r", "EUC_JP": "euc-jp", "EUC_KR": "euc-kr", "EUC_CN": "gb2312",
}  # fmt: skip
_BETWEEN_ROWS = re.compile(rb"\)\s*,\s*\(")
_CREATE_SCHEMA = re.compile(rb"CREATE\s+SCHEMA\s+(?:IF\s+NOT\s+EXISTS\s+)?" + _QUALIFIED_NAME, re.IGNORECASE)
_SEARCH_PATH = re.compile(rb"SET\s+search_path\s*(?:=|TO)\s*" + _QUALIFIED_NAME, re.IGNORECASE)
_CONNECT = re.compile(rb"\\c(?:onnect)?\s+(?:-\S+\s+)*(\S.*)")
# The psql meta-commands that pg_dump writes. `\connect` is handled separately; all others make the import fail.
_HARMLESS_COMMANDS = (b"\\restrict", b"\\unrestrict", b"\\encoding")
_DEBIANS_SERVER = re.compile(rb"-- Dumped from database version 1[78]\S* \(Debian (?!.*pgdg)")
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
_OWNER = re.compile(rb"\sOWNER\s+TO\s+(" + _IDENTIFIER + rb")\s*$", re.IGNORECASE)
# Matches an ALTER statement that does more than change an owner, even if it ends like one that does not.
_OTHER_ALTERATION = re.compile(rb"\sRENAME\s+\w*\s*OWNER\s+TO\s|,\s*OWNER\s+TO\s", re.IGNORECASE)
# Statements that may fail without ending the load: some need a superuser, and the rest of a dump seldom depends on
# them. Extensions and policies are judged by `dump_loading.py`.
OPTIONAL_STATEMENTS = {
    "SET", "CREATE EXTENSION", "CREATE PUBLICATION", "ALTER PUBLICATION", "CREATE EVENT", "ALTER EVENT",
    "CREATE POLICY", "CREATE LANGUAGE", "CREATE PROCEDURAL", "COMMENT SCHEMA",
}  # fmt: skip


def leading_keywords(text: bytes) -> str:
    """Return a statement's first two words in upper case, ignoring OR, REPLACE and ON."""
    tokens = re.findall(r"\w+", mask(text[:200]).decode(errors="replace").upper())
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
    """One pass over a dump that filters and rewrites its statements, and summarises them in ``contents``.

    ``origin`` is what the dump tells of its database. ``local_times`` has, by table, a value that shows a time zone.
    """

    def __init__(self) -> None:
        self.contents = DumpContents()
        self.origin = Origin()
        self.local_times: dict[str, str] = {}
        self._database = b""
        self._schema, self._session_role, self._codec = "public", "", "utf-8"

    def translate(self, chunks: Iterable[bytes]) -> Iterator[Statement]:
        """Yield the statements to run. Raises DumpError if the dump is truncated or has more than one database."""
        nesting_depth, is_complete = 0, False
        for statement in split_statements(as_text(chunks)):
            if boundary := _BOUNDARY_COMMENT.fullmatch(statement.text):
                nesting_depth += -1 if boundary["end"] else 1
                is_complete = bool(boundary["end"]) and nesting_depth <= 0
            elif statement.text == SOLE_OWNER_LINE.encode():
                self.origin.is_sole_owner = True
            elif statement.text.startswith(LOCALE_PREFIX.encode()):
                self.origin.locale = self._decode(statement.text).removeprefix(LOCALE_PREFIX)
            elif _DEBIANS_SERVER.match(statement.text):
                self.origin.resembles_export = True
            elif statement.text.startswith(b"\\"):
                self._check_meta_command(statement)
            elif not statement.text.startswith(b"--"):
                is_complete = False
                self.origin.resembles_export &= not statement.text.startswith(b"SET default_tablespace")
                if translated_statement := self._translate_statement(statement):
                    yield translated_statement
        if not is_complete:
            raise DumpError(TRUNCATED_MESSAGE)

    def record_lost_policy(self, text: bytes) -> None:
        """Record that the server has refused a statement, if that statement creates a policy."""
        if match := _POLICY.match(mask(text)):
            self.origin.lost_policies.add(self._qualify(text, match))

    def _check_meta_command(self, command: Statement) -> None:
        if match := _CONNECT.match(command.text):
            # pg_dump connects a second time after it has changed the database's settings.
            if self._database not in (b"", match[1]):
                reason = (
                    f"the dump has several databases: {self._decode(self._database)} and {self._decode(match[1])}"
                )
                raise DumpError(f"{reason} (line {command.line}). Dump only the application's database: pg_dump NAME")
            self._database = match[1]
        elif not command.text.startswith(_HARMLESS_COMMANDS):
            problem = (
                f"line {command.line} is a psql command that no dump contains: {self._decode(command.text[:60])}"
            )
            raise DumpError(f"{problem}. It was not run. Check the file's origin")

    def _translate_statement(self, statement: Statement) -> Statement | None:
        text, masked, keywords = statement.text, mask(statement.text), leading_keywords(statement.text)
        if match := _TABLE_STATEMENT.match(masked):
            self._record_owner(keywords, self._session_role)
            return self._count_statement_rows(statement, self._qualify(text, match), masked)
        self._record_properties(text, masked, keywords)
        if (extension := parse_created_extension(text)[0]) and must_be_listed(extension):
            self.contents.record_change("must be listed under the database layer's `extensions`", extension)
        if match := _UNLOGGED.match(masked):
            self.contents.record_change(
                "changed from UNLOGGED to LOGGED, because a switchover empties unlogged tables",
                self._qualify(text, match),
            )
            return self._translate_statement(Statement(b"CREATE " + text[match.end() :], statement.line))
        if _STATISTICS.match(masked) or keywords in _SKIPPED_SILENTLY or _find_entry(keywords, _TRANSACTION_CONTROL):
            return None
        if entry := _find_entry(keywords, _SKIPPED_WITH_NOTE):
            self.contents.record_change("left out", _SKIPPED_WITH_NOTE[entry])
            return None
        if keywords.startswith("ALTER") and (owner := _OWNER.search(masked)) and not _OTHER_ALTERATION.search(masked):
            role = self._unquote(text, owner)
            self.contents.record_change("the application now owns the objects of these roles", role)
            self._record_owner(keywords, role)
            return None
        if match := _CREATE_SCHEMA.match(masked):
            self.origin.schemas.add(self._unquote(text, match))
            return Statement(b"CREATE SCHEMA IF NOT EXISTS " + text[match.start(1) : match.end(1)], statement.line)
        if match := _SEARCH_PATH.match(masked):
            self._schema = self._decode(text[match.start(1) : match.end(1)])
        if match := _CREATE_VIEW.match(masked):
            self.contents.views.add(self._qualify(text, match))
        self._record_owner(keywords, self._session_role)
        return statement

    def _record_owner(self, keywords: str, role: str) -> None:
        kind = keywords.partition(" ")[2]
        if role and kind in ("TABLE", "VIEW", "MATERIALIZED"):
            self.origin.roles.add(role)
        elif role and kind in ("FUNCTION", "PROCEDURE"):
            self.origin.function_owners.add(role)

    def _record_properties(self, text: bytes, masked: bytes, keywords: str) -> None:
        """Add what a statement tells of the old database's roles, settings, encoding and locale to ``origin``."""
        origin = self.origin
        if match := _AUTHORIZATION.match(masked):
            self._session_role = self._unquote(text, match)
        elif match := _TABLE_GRANT.match(masked):
            origin.roles.add(self._unquote(text, match))
        elif match := _SETTING.match(masked):
            name = self._unquote(text, match, "name").lower()
            role = self._unquote(text, match, "role") if match["role"] and match["role"].upper() != b"ALL" else ""
            origin.settings.setdefault(role, {})[name] = self._decode(text[match.start("value") : match.end("value")])
            if not is_setting_kept(name):
                self.contents.record_change("left out, as these are settings of the old server", name)
            elif role and match["here"]:
                origin.roles.add(role)
        elif match := _CLIENT_ENCODING.match(masked):
            encoding = self._unquote(text, match).upper()
            self._codec = _CODECS.get(encoding, "utf-8")
            # Unless the dump names the database's encoding, it is taken to be in that encoding, as is the default.
            origin.encoding = origin.encoding if origin.locale else encoding
        elif keywords == "CREATE DATABASE":
            options = {match[1].upper(): self._unquote(text, match, 2) for match in _DATABASE_OPTION.finditer(masked)}
            names = (b"ICU_LOCALE", b"BUILTIN_LOCALE", b"LC_COLLATE", b"LOCALE")
            origin.locale = next((options[name] for name in names if name in options), "")
            origin.encoding = options.get(b"ENCODING", origin.encoding)

    def _decode(self, text: bytes) -> str:
        return text.decode(self._codec, errors="replace")

    def _unquote(self, text: bytes, match: re.Match[bytes], group: int | str = 1) -> str:
        """Return the name or string that a group has matched in the masked form of ``text``."""
        token = self._decode(text[match.start(group) : match.end(group)])
        return token[1:-1].replace(token[0] * 2, token[0]) if token[0] in "'\"" else token.lower()

    def _qualify(self, text: bytes, match: re.Match[bytes]) -> str:
        """Return the name that a pattern has matched in the masked form of ``text``, with its schema."""
        name = self._decode(text[match.start(1) : match.end(1)])
        return name if b"." in match[1] else f"{self._schema}.{name}"

    def _count_statement_rows(self, statement: Statement, table: str, masked: bytes) -> Statement:
        if statement.rows is not None:
            return Statement(statement.text, statement.line, self._count_copy_rows(table, statement.rows))
        row_count = 0
        if masked[:6].upper() == b"INSERT":
            row_count = len(_BETWEEN_ROWS.findall(masked)) + 1
            self._sample_local_time(table, statement.text)
        self.contents.add_rows(table, row_count)
        return statement

    def _count_copy_rows(self, table: str, rows: Iterable[bytes]) -> Iterator[bytes]:
        self.contents.add_rows(table, 0)
        for chunk in rows:
            self.contents.add_rows(table, chunk.count(b"\n"))
            self._sample_local_time(table, chunk)
            yield chunk

    def _sample_local_time(self, table: str, rows: bytes) -> None:
        if table not in self.local_times and (match := _LOCAL_TIME.search(rows, 0, _SAMPLE_BYTES)):
            self.local_times[table] = match[0].decode()


def as_text(chunks: Iterable[bytes]) -> Iterable[bytes]:
    """Return a dump as text, whichever format it has."""
    iterator = iter(chunks)
    first_chunk = next(iterator, b"")
    all_chunks = chain((first_chunk,), iterator)
    return archive_to_text(all_chunks) if first_chunk.startswith(MAGIC) else all_chunks
