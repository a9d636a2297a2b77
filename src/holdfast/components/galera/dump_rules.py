"""Select the statements of a MySQL dump to load, and rewrite them for a MariaDB cluster."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from functools import partial

from holdfast.components.galera.dump_end import EndCheck
from holdfast.components.galera.dump_text import STRING, extract_strings, replace_strings, split_statements
from holdfast.model.dump import DumpContents, DumpError, EditText, FitsColumn, Statement

# Galera identifies rows by primary key, so a table without one gets this column. SELECT * does not show it.
ROW_ID_COLUMN = "holdfast_row"
SERVER_COLLATION = "utf8mb4_uca1400_ai_ci"
_ROW_ID_DEFINITION = f"`{ROW_ID_COLUMN}` bigint unsigned NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY, ".encode()
_DROP_ROW_ID = f"DROP COLUMN `{ROW_ID_COLUMN}`, ".encode()

_TABLE = rb"(?:`(?P<quoted>[^`]+)`|(?P<bare>[\w$]+))"
_INSERT = re.compile(rb"\s*(?:INSERT|REPLACE)\s+(?:\w+\s+)*?INTO\s+" + _TABLE, re.IGNORECASE)
_CREATE = re.compile(rb"CREATE\s+TABLE\s+(?:IF\s+NOT\s+EXISTS\s+)?" + _TABLE + rb"\s*\(", re.IGNORECASE)
_ALTER = re.compile(rb"ALTER\s+TABLE\s+" + _TABLE + rb"\s*", re.IGNORECASE)
_DROP = re.compile(rb"DROP\s+TABLE\s+(?:IF\s+EXISTS\s+)?" + _TABLE, re.IGNORECASE)
_VIEW = re.compile(rb"\bVIEW\s+" + _TABLE, re.IGNORECASE)
_USE = re.compile(rb"(?:USE|CREATE\s+(?:DATABASE|SCHEMA)(?:\W+IF\s+NOT\s+EXISTS\W+)?)[\s*/]*" + _TABLE, re.IGNORECASE)
_STRING = re.compile(STRING, re.DOTALL)
_BETWEEN_ROWS = re.compile(rb"\)\s*,\s*\(")
_PRIMARY_KEY = re.compile(rb"\bPRIMARY\s+KEY\b", re.IGNORECASE)
_AUTO_INCREMENT_COLUMN = re.compile(rb"`([^`]+)`[^`,]*?\bAUTO_INCREMENT\b(?!\s*=)", re.IGNORECASE)
# Matches the first column of a key. InnoDB allows AUTO_INCREMENT only on such a column. MyISAM also allows it on a
# later column of a key, and then counts separately for each value of the earlier columns.
_FIRST_KEY_COLUMN = re.compile(
    rb"(?<!FOREIGN )\b(?:KEY|INDEX|UNIQUE)\b\s*(?:`[^`]*`\s*)?(?:USING \w+\s*)?\(\s*`([^`]+)`", re.IGNORECASE
)
_INLINE_KEY_COLUMN = re.compile(rb"`([^`]+)`[^`,]*?\b(?:PRIMARY\s+KEY|UNIQUE)\b", re.IGNORECASE)
_COLUMN = re.compile(rb"(?:^|,)\s*`([^`]+)`\s+(\w+)(?:\((\d+))?")
_COLUMN_LIST = re.compile(rb"\s*\(([^)]+)\)")
_MAX_BYTES_BY_TYPE = {b"tinytext": 255, b"tinyblob": 255, b"text": 65535, b"blob": 65535}
_TOGGLE_KEYS = re.compile(rb"\b(?:DISABLE|ENABLE)\s+KEYS\b", re.IGNORECASE)

# The following clauses are removed before a statement is classified by its first two words.
_ACCOUNT_PART = rb"(?:`[^`]*`|'[^']*'|[\w.%-]+)"
_DEFINER = re.compile(rb"\bDEFINER\s*=\s*" + _ACCOUNT_PART + rb"(?:\s*@\s*" + _ACCOUNT_PART + rb")?", re.IGNORECASE)
_MODIFIERS = re.compile(
    rb"/\*M?!\d*|\*/|\bALGORITHM\s*=\s*\w+|\bSQL\s+SECURITY\s+\w+|\bOR\s+REPLACE\b|\bAGGREGATE\b|\bTEMPORARY\b",
    re.IGNORECASE,
)
# A dump is loaded into a temporary database, and its tables are then moved to the application's database
# (`dump_loading.py`). Objects of these types do not move with the tables, so they are created again afterwards.
CODE_OBJECT_TYPES = {"VIEW", "TRIGGER", "PROCEDURE", "FUNCTION", "EVENT"}
# Statements about privileges or the whole server.
_SERVER_VERBS = {
    "GRANT",
    "REVOKE",
    "FLUSH",
    "CHANGE",
    "START",
    "STOP",
    "RESET",
    "PURGE",
    "INSTALL",
    "UNINSTALL",
    "KILL",
}
_SESSION_VERBS = {"LOCK", "UNLOCK", "BEGIN", "COMMIT", "ROLLBACK"}
_SERVER_SETTING = re.compile(rb"\b(?:GLOBAL|PERSIST|PERSIST_ONLY|GTID_\w+|SQL_LOG_BIN|WSREP_\w+)\b", re.IGNORECASE)
# A dump must not turn autocommit off: its transactions could exceed Galera's limit of 2 GB. The loader groups the
# inserts into smaller transactions itself.
_AUTOCOMMIT = re.compile(rb"\bAUTOCOMMIT\s*:?=\s*(?:@?\w+|'OFF')", re.IGNORECASE)

_TABLE_OPTIONS = re.compile(
    rb"(?P<kept>" + STRING + rb"|`[^`]*`)"
    rb"|\b(?:ENGINE|TYPE)\s*=\s*(?P<engine>\w+)"
    rb"|\b(?:ROW_FORMAT|KEY_BLOCK_SIZE)\s*=\s*\w+"
    rb"|\b(?:TABLESPACE|(?:DATA|INDEX)\s+DIRECTORY)\s*=?\s*(?:`[^`]*`|'[^']*')",
    re.IGNORECASE | re.DOTALL,
)
# Language-specific collations that MySQL 8 has and MariaDB 11.8 lacks. A language-neutral collation replaces them.
_MYSQL_ONLY_COLLATION = re.compile(
    rb"\butf8mb4_(?:bg|bs|gl|ja|mn_cyrl|nb|nn|ru|sr_latn|zh)_0900_(ai_ci|as_cs)(?:_ks)?\b", re.IGNORECASE
)

_TABLE_COLLATION = re.compile(rb"\bCOLLATE=(\w+)", re.IGNORECASE)
# A comment that begins with /*!99997 is ignored by some members, and executed by others. No genuine dump has one.
_AMBIGUOUS_COMMENT = re.compile(rb"(/\*M?)(!0?99997)")


def format_default_collation(collation: str) -> str:
    """Return the value of ``character_set_collations`` that makes a collation the default of its character set."""
    return f"{collation.partition('_')[0]}={collation}"


def matched_name(match: re.Match[bytes]) -> str:
    """Return the quoted or bare name that a pattern matched."""
    return (match["quoted"] or match["bare"]).decode(errors="replace")


def count_insert_rows(insert: bytes) -> int:
    """Return the number of rows in an INSERT statement."""
    return len(_BETWEEN_ROWS.findall(_STRING.sub(b"", insert))) + 1


def _fits_column(column_type: bytes, width: bytes, text: bytes) -> bool:
    size = len(text.decode(errors="surrogateescape")) if column_type.endswith(b"char") else len(text)
    return size <= int(width or _MAX_BYTES_BY_TYPE.get(column_type, size))


def extract_table_strings(chunks: Iterable[bytes], table: str) -> Iterator[bytes]:
    """Yield the string values in the rows of a table. Raises DumpError."""
    for statement in split_statements(chunks):
        if (match := _INSERT.match(statement.text)) and matched_name(match) == table:
            yield from extract_strings(statement.text)


def _escape_ambiguous_comments(statement: Statement) -> Statement:
    """Escape each `_AMBIGUOUS_COMMENT` inside a statement's strings. Raises DumpError if one lies outside a string.

    The member that loads the dump may ignore such a comment, while the other members run it as code. Those members do
    not check privileges, so the code could do anything.
    """
    # Insert a backslash before the "!". Inside a string, this does not change the value. If the server parses the
    # text differently and sees no string there, the backslash turns the comment into an ordinary one.
    text, escape_count = _AMBIGUOUS_COMMENT.subn(rb"\1\\\2", statement.text)
    if escape_count and _AMBIGUOUS_COMMENT.search(_STRING.sub(b"", statement.text)):
        raise DumpError(f"line {statement.line} has a suspicious comment, and was not run: check the file's origin")
    return Statement(text, statement.line)


class DumpTranslator:
    """Rewrites a dump's statements in order, and records its contents.

    With ``count_rows``, it also counts the rows of each table, which is slow. If ``edit`` is given, it is applied to
    each string in the rows.
    """

    def __init__(self, *, count_rows: bool = True, edit: EditText | None = None) -> None:
        self._count_rows, self._edit = count_rows, edit
        self.contents = DumpContents()
        self._database = ""
        self._tables_without_key: set[str] = set()
        self._first_key_columns: dict[str, set[bytes]] = {}
        self._size_checks: dict[str, dict[bytes, FitsColumn]] = {}
        self._collations = Counter[str]()

    @property
    def collation(self) -> str:
        """The most common table collation so far, or "" if no table names one."""
        return next((name for name, _ in self._collations.most_common(1)), "")

    def translate(self, chunks: Iterable[bytes]) -> Iterator[Statement]:
        """Yield the statements to run. Raises DumpError if the dump is incomplete or has more than one database."""
        end_check = EndCheck()
        for statement in split_statements(chunks):
            end_check.feed(statement)
            if not statement.text.startswith((b"--", b"#")) and (text := self._translate_statement(statement)):
                yield _escape_ambiguous_comments(Statement(text, statement.line))
        end_check.require_end()
        if self.collation not in ("", "binary", SERVER_COLLATION):
            parameter = f'parameters: {{character_set_collations: "{format_default_collation(self.collation)}"}}'
            message = (
                "the database's default collation changes (to apply it also to new tables that specify only a "
                f"character set, set `{parameter}`)"
            )
            self.contents.record_change(message, self.collation)
        for table in sorted(self._tables_without_key):
            self.contents.record_change(
                f"had no primary key, so one was added: the invisible column {ROW_ID_COLUMN}", table
            )

    def _translate_statement(self, statement: Statement) -> bytes:
        """Return a statement as it should be run, or b"" to skip it."""
        text = statement.text
        if match := _INSERT.match(text):
            self.contents.add_rows(matched_name(match), count_insert_rows(text) if self._count_rows else 0)
            return self._edit_insert(match, self._edit) if self._edit else text
        verb, object_type = classify_statement(text)
        if verb == "USE" or (verb in ("CREATE", "DROP") and object_type in ("DATABASE", "SCHEMA")):
            self._require_single_database(statement)
            return b""
        if verb in _SESSION_VERBS or (verb, object_type) in (("START", "TRANSACTION"), ("ALTER", "DATABASE")):
            return b""
        if verb in _SERVER_VERBS or object_type in ("USER", "ROLE", "SERVER", "TABLESPACE"):
            self.contents.record_change("left out, as Holdfast manages users and the server", f"{verb} {object_type}")
            return b""
        if (verb, object_type) == ("CREATE", "EVENT"):
            self.contents.record_change(
                "loaded, but no scheduler runs them: give the application a job with `schedule`", "events"
            )
        if (verb, object_type) == ("CREATE", "VIEW") and (view := _VIEW.search(text)):
            self.contents.views.add(matched_name(view))
        if verb == "SET":
            text = _AUTOCOMMIT.sub(b"AUTOCOMMIT=1", text)
            return (
                b"" if _SERVER_SETTING.search(text) else _MYSQL_ONLY_COLLATION.sub(self._substitute_collation, text)
            )
        text = _DEFINER.sub(b"", text) if object_type in CODE_OBJECT_TYPES else text
        text = _MYSQL_ONLY_COLLATION.sub(self._substitute_collation, text)
        return self._rewrite_table_statement(verb, text) if object_type == "TABLE" else text

    def _edit_insert(self, insert: re.Match[bytes], edit: EditText) -> bytes:
        table, column_list = matched_name(insert), _COLUMN_LIST.match(insert.string, insert.end())
        column_checks = self._size_checks.get(table, {})
        columns = (
            [name.strip().strip(b"`") for name in column_list[1].split(b",")] if column_list else list(column_checks)
        )
        checks_by_index = {index: column_checks[name] for index, name in enumerate(columns) if name in column_checks}

        def edit_value(value: bytes, column_index: int) -> bytes:
            fits_column = checks_by_index.get(column_index, lambda _: True)
            return edit(table, value, fits_column)

        return replace_strings(insert.string, edit_value)

    def _require_single_database(self, statement: Statement) -> None:
        match = _USE.search(_MODIFIERS.sub(b" ", statement.text))
        name = matched_name(match) if match else self._database
        if self._database and name != self._database:
            problem = f"the dump has several databases, {self._database} and {name} (line {statement.line})"
            raise DumpError(f"{problem}: dump only the application's database")
        self._database = name

    def _substitute_collation(self, match: re.Match[bytes]) -> bytes:
        replacement = b"utf8mb4_0900_" + match[1]
        self.contents.record_change(
            "collations that MariaDB lacks, and their replacements", f"{_decode(match[0])} → {_decode(replacement)}"
        )
        return replacement

    def _rewrite_table_statement(self, verb: str, text: bytes) -> bytes:
        """Rewrite a statement that creates, alters or drops a table."""
        if verb == "DROP":
            if match := _DROP.search(text):
                self.contents.rows.pop(matched_name(match), None)
                self._tables_without_key.discard(matched_name(match))
            return text
        if verb == "ALTER":
            if _TOGGLE_KEYS.search(text):
                return b""
            match = _ALTER.search(text)
            return self._rewrite_alter_table(text, match) if match else text
        if not (match := _CREATE.search(text)):
            return text
        name = matched_name(match)
        self.contents.add_rows(name, 0)
        self._collations.update(map(_decode, _TABLE_COLLATION.findall(_STRING.sub(b"", text))))
        head = text[: match.end()]
        text = _TABLE_OPTIONS.sub(partial(self._rewrite_option, name), text[match.end() :])
        self._first_key_columns[name], self._size_checks[name] = set(), {}
        for column, column_type, width in _COLUMN.findall(_STRING.sub(b"", text)):
            self._size_checks[name].setdefault(column, partial(_fits_column, column_type.lower(), width))
        text = self._primary_key_clause(name, text) + text
        return head + self._auto_increment_key_clause(name, text, b"KEY") + text

    def _rewrite_option(self, table: str, match: re.Match[bytes]) -> bytes:
        """Return the replacement for a table option. Every engine becomes InnoDB, and storage options are removed."""
        if match["kept"]:
            return match[0]
        if match["engine"] and match["engine"].lower() != b"innodb":
            self.contents.record_change("became InnoDB, the only engine that is replicated", table)
        return b"ENGINE=InnoDB" if match["engine"] else b""

    def _primary_key_clause(self, table: str, columns: bytes) -> bytes:
        """Return the clause that gives a new table a primary key, or b"" if the table has one.

        Some dumps add the real key only after the rows. `_replace_row_id_key` then drops the column added here.
        """
        without_strings = _STRING.sub(b"", columns)
        if _PRIMARY_KEY.search(without_strings):
            return b""
        if match := _AUTO_INCREMENT_COLUMN.search(without_strings):
            return b"PRIMARY KEY (`" + match[1] + b"`), "
        self._tables_without_key.add(table)
        return _ROW_ID_DEFINITION

    def _auto_increment_key_clause(self, table: str, clauses: bytes, keyword: bytes) -> bytes:
        """Return the clause that indexes the AUTO_INCREMENT column, as InnoDB requires, or b"" if none is needed."""
        without_strings = _STRING.sub(b"", clauses)
        first_key_columns = self._first_key_columns.setdefault(table, set())
        for pattern in (_FIRST_KEY_COLUMN, _INLINE_KEY_COLUMN):
            first_key_columns.update(column.lower() for column in pattern.findall(without_strings))
        if not (match := _AUTO_INCREMENT_COLUMN.search(without_strings)) or match[1].lower() in first_key_columns:
            return b""
        first_key_columns.add(match[1].lower())
        self.contents.record_change(
            "got a key on its AUTO_INCREMENT column, which now has one counter for the whole table", table
        )
        return keyword + b" (`" + match[1] + b"`), "

    def _rewrite_alter_table(self, text: bytes, match: re.Match[bytes]) -> bytes:
        """Return an ALTER TABLE statement with the key changes that it needs."""
        name = matched_name(match)
        clauses = self._replace_row_id_key(name, text[match.end() :])
        return text[: match.end()] + self._auto_increment_key_clause(name, clauses, b"ADD KEY") + clauses

    def _replace_row_id_key(self, table: str, clauses: bytes) -> bytes:
        """Return the clauses of an ALTER TABLE for ``table``.

        If the table was given `ROW_ID_COLUMN`, and the clauses add a primary key or an AUTO_INCREMENT column that can
        become one, the result also drops `ROW_ID_COLUMN`.
        """
        if table not in self._tables_without_key:
            return clauses
        without_strings = _STRING.sub(b"", clauses)
        if _PRIMARY_KEY.search(without_strings):
            key_clause = b""
        elif auto_increment := _AUTO_INCREMENT_COLUMN.search(without_strings):
            key_clause = b"ADD PRIMARY KEY (`" + auto_increment[1] + b"`), "
        else:
            return clauses
        self._tables_without_key.discard(table)
        return _DROP_ROW_ID + key_clause + clauses


def translate_definition(definition: bytes, definer: str = "") -> bytes:
    """Rewrite the answer to a SHOW CREATE statement as it would be rewritten in a dump. Raises DumpError.

    A view, trigger, routine or event gets ``definer`` as its DEFINER. If a table needs `ROW_ID_COLUMN`, that column
    is added last, because a replica identifies columns by their position.
    """
    # `DumpTranslator` would remove the DEFINER clause, so a placeholder takes the clause's place during translation.
    text = _DEFINER.sub(b"/*!0*/", definition, count=1) if definer else definition
    text = DumpTranslator()._translate_statement(Statement(text, 1))
    text = text.replace(b"/*!0*/", f"DEFINER={definer}".encode(), 1) if definer else text
    if _ROW_ID_DEFINITION in text:
        columns, end, options = text.replace(_ROW_ID_DEFINITION, b"", 1).partition(b"\n) ENGINE")
        text = columns + b", " + _ROW_ID_DEFINITION.removesuffix(b", ") + end + options
    return _escape_ambiguous_comments(Statement(text, 1)).text


def classify_statement(text: bytes) -> tuple[str, str]:
    """Return a statement's verb and object type: its first two words apart from modifiers, in upper case."""
    # A view or trigger may be long, and only its beginning matters.
    tokens = re.findall(rb"\w+", _MODIFIERS.sub(b" ", _DEFINER.sub(b" ", text[:2000])))[:2]
    verb, _, object_type = _decode(b" ".join(tokens)).upper().partition(" ")
    return verb, object_type


def _decode(text: bytes) -> str:
    return text.decode(errors="replace")
