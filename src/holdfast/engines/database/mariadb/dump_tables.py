"""Rewrite the table definitions of a dump. Galera needs InnoDB and a primary key; all else keeps its meaning."""

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby, pairwise

from holdfast.core.contract.hooks.dumps import DumpContents, DumpError, FitsColumn
from holdfast.engines.database.mariadb.sql_tokens import SKIPPED, Sql, Token, find_option, list_words, split_clauses

# Galera identifies rows by primary key, so a table without one gets this column. SELECT * does not show it.
ROW_ID_COLUMN = "holdfast_row"
_ROW_ID_DEFINITION = f"`{ROW_ID_COLUMN}` bigint unsigned NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY".encode()
_MAX_BYTES_BY_TYPE = {"TINYTEXT": 255, "TINYBLOB": 255, "TEXT": 65535, "BLOB": 65535}
_CONSTRAINTS = {"PRIMARY", "KEY", "INDEX", "UNIQUE", "CONSTRAINT", "FOREIGN", "CHECK", "FULLTEXT", "SPATIAL"}
_STORAGE_OPTIONS = ("ROW_FORMAT", "KEY_BLOCK_SIZE", "TABLESPACE", "DATA DIRECTORY", "INDEX DIRECTORY")
# The engines that hold a table's rows themselves. Others, such as MERGE and FEDERATED, show rows from elsewhere.
_PLAIN_ENGINES = {"INNODB", "MYISAM", "ARIA", "MEMORY", "HEAP", "ARCHIVE", "CSV", "TOKUDB", "ROCKSDB", "NDBCLUSTER"}
# The clauses for MySQL alone that no query depends on.
_HARMLESS_CLAUSE = re.compile(r"/\*!\d+ *(INVISIBLE|SRID 0 |(DEFAULT )?ENCRYPTION|AUTOEXTEND_SIZE|COMPRESSION)")
# The last TIMESTAMP before MariaDB 11.5, in any time zone.
_FORMER_END_OF_TIME = re.compile(r"2038-01-1[89] \d\d:\d\d:07\.999999")
# The default collation of a character set is CHARSET_general_ci, except for these.
_COLLATION_LANGUAGES = {
    **dict.fromkeys(("latin1", "dec8", "swe7"), "swedish"),
    **dict.fromkeys(("big5", "gb2312", "gbk"), "chinese"),
    **dict.fromkeys(("cp932", "eucjpms", "sjis", "ujis"), "japanese"),
    "euckr": "korean",
    "tis620": "thai",
}


@dataclass(slots=True)
class Table:
    """What the statements so far have said about a table. The names of columns are in lower case."""

    size_checks: dict[str, FitsColumn] = field(default_factory=dict)
    enum_columns: set[str] = field(default_factory=set)
    first_key_columns: set[str] = field(default_factory=set)
    has_row_id: bool = False
    row_end_column: str = ""


def keep_rows_current(sql: Sql, tokens: Sequence[Token], table: Table) -> None:
    """Edit an INSERT into a system-versioned table. ``tokens`` follow the table's name.

    A current row ends at the server's last TIMESTAMP. MariaDB 11.5 has moved that from 2038 to 2106, so an older
    server's current rows would become history, which queries do not see.
    """
    groups = [split_clauses(list(group)) for is_inside, group in groupby(tokens, _is_in_parentheses) if is_inside]
    columns = [name[0].value.lower() for name in groups.pop(0)] if groups and tokens[0].word == "(" else []
    for row in groups:
        for column, value in zip(columns or table.size_checks, row, strict=False):
            if column == table.row_end_column and _FORMER_END_OF_TIME.fullmatch(value[0].value):
                sql.substitute(value, b"DEFAULT")


def _is_in_parentheses(token: Token) -> bool:
    return token.depth > 0


def pin_collation(sql: Sql, tokens: Sequence[Token]) -> str:
    """Return the collation of a column's, table's or database's options, or "". It is added if it is only implied.

    Older servers leave out the default collation of a character set, and MariaDB 11.8 has other defaults.
    """
    if collation := find_option(tokens, "COLLATE"):
        return collation[-1].value.lower()
    option = find_option(tokens, "CHARSET") or find_option(tokens, "CHARACTER", "SET")
    if not option or "BINARY" in list_words(tokens):
        return ""
    charset = option[-1].value.lower()
    name = f"{charset}_{_COLLATION_LANGUAGES.get(charset, 'general')}_ci"
    if charset.startswith(("utf", "ucs")):
        sql.insert(option[-1].end, f" COLLATE {name}".encode())
    return name


def _fits_column(column_type: str, width: int, text: bytes) -> bool:
    size = len(text.decode(errors="surrogateescape")) if column_type.endswith("CHAR") else len(text)
    return size <= (width or _MAX_BYTES_BY_TYPE.get(column_type, size))


class TableRewriter:
    """Edits CREATE TABLE and ALTER TABLE statements. Its methods raise DumpError.

    With ``row_id_last``, `ROW_ID_COLUMN` follows the other columns.
    """

    def __init__(self, contents: DumpContents, *, row_id_last: bool = False) -> None:
        self._contents, self._row_id_last = contents, row_id_last
        self.tables: dict[str, Table] = {}
        self.collations = Counter[str]()

    def create(self, sql: Sql, name: str, tokens: Sequence[Token]) -> None:
        """Edit a CREATE TABLE. ``tokens`` follow the table's name, and begin with the parenthesis of its columns."""
        table = self.tables[name] = Table()
        end = next((index for index, word in enumerate(list_words(tokens)) if word == ")"), len(tokens) - 1)
        self._rewrite_options(sql, name, tokens[end:])
        if "VERSIONING" in list_words(tokens[end:]):
            table.row_end_column = "row_end"
        if collation := pin_collation(sql, tokens[end:]):
            self.collations[collation] += 1
        has_primary_key, counter = self._read_definitions(sql, name, split_clauses(tokens[1:end]))
        if counter:
            sql.insert(tokens[0].end, self._make_counter_key(sql, name, counter, is_primary=not has_primary_key))
        elif not has_primary_key:
            table.has_row_id = True
            if self._row_id_last:
                sql.insert(tokens[end - 1].end, b", " + _ROW_ID_DEFINITION)
            else:
                sql.insert(tokens[0].end, _ROW_ID_DEFINITION + b", ")

    def alter(self, sql: Sql, name: str, tokens: Sequence[Token]) -> None:
        """Edit an ALTER TABLE. Some dumps add the real key only after the rows; it then replaces `ROW_ID_COLUMN`."""
        table, definitions = self.tables.setdefault(name, Table()), []
        for action, *rest in split_clauses(tokens):
            if rest and action.word in ("ADD", "MODIFY", "CHANGE"):
                definitions.append(rest[(rest[0].word == "COLUMN") + (action.word == "CHANGE") :])
        has_primary_key, counter = self._read_definitions(sql, name, list(filter(None, definitions)))
        needs_primary_key = table.has_row_id and not has_primary_key
        if table.has_row_id and (has_primary_key or counter):
            table.has_row_id = False
            sql.insert(tokens[0].start, f"DROP COLUMN `{ROW_ID_COLUMN}`, ".encode())
        if counter and (key := self._make_counter_key(sql, name, counter, is_primary=needs_primary_key)):
            sql.insert(tokens[0].start, b"ADD " + key)

    def _read_definitions(self, sql: Sql, name: str, definitions: list[list[Token]]) -> tuple[bool, Token | None]:
        """Record columns and keys. Return whether there is a primary key, and the AUTO_INCREMENT column's name."""
        table, has_primary_key, counter = self.tables[name], False, None
        for definition in definitions:
            words = list_words(definition)
            has_primary_key |= "PRIMARY" in words
            is_column = words[0] not in _CONSTRAINTS and words[:2] != ["PERIOD", "FOR"]
            self._rewrite_mysql_clauses(sql, name, definition, is_column=is_column)
            if is_column and len(definition) > 1:
                self._read_column(table, definition)
                pin_collation(sql, definition[2:])
                if {"AUTO_INCREMENT", "SERIAL"}.intersection(words[1:]):
                    counter = definition[0]
            elif "(" in words[:-1] and not {"FOREIGN", "CHECK", "FULLTEXT"}.intersection(words):
                table.first_key_columns.add(definition[words.index("(") + 1].value.lower())
        return has_primary_key, counter

    @staticmethod
    def _read_column(table: Table, definition: Sequence[Token]) -> None:
        column, (_, column_type, *attributes) = definition[0].value.lower(), list_words(definition)
        width = definition[3].word if attributes[:1] == ["("] and len(definition) > 3 else ""
        size = int(width) if width.isdecimal() and len(width) <= 10 else 0
        table.size_checks[column] = partial(_fits_column, column_type, size)
        if column_type == "ENUM":
            table.enum_columns.add(column)
        if ("ROW", "END") in pairwise(attributes):
            table.row_end_column = column
        if {"PRIMARY", "UNIQUE"}.intersection(attributes):
            table.first_key_columns.add(column)

    def _make_counter_key(self, sql: Sql, name: str, counter: Token, *, is_primary: bool) -> bytes:
        """Return the clause that indexes an AUTO_INCREMENT column, or b"" if none is needed.

        InnoDB requires that the column begins a key. MyISAM also allows it later in a key, and then counts separately
        for each value of the earlier columns.
        """
        first_key_columns = self.tables[name].first_key_columns
        if not is_primary:
            if counter.value.lower() in first_key_columns:
                return b""
            self._contents.record_change(
                "got a key on its AUTO_INCREMENT column, which now has one counter for the whole table", name
            )
        first_key_columns.add(counter.value.lower())
        return b"%b (%b), " % (b"PRIMARY KEY" if is_primary else b"KEY", sql.text[counter.start : counter.end])

    @staticmethod
    def _rewrite_mysql_clauses(sql: Sql, name: str, tokens: Sequence[Token], *, is_column: bool) -> None:
        """Keep MySQL's invisible columns invisible, and refuse other clauses that MariaDB would ignore."""
        for token in tokens:
            if token.word == SKIPPED and not _HARMLESS_CLAUSE.match(token.value):
                raise DumpError(
                    f"table {name} has {token.value[:60]}, which MariaDB would ignore: "
                    "remove that clause if the application does not depend on it"
                )
            if token.word == SKIPPED and is_column and "INVISIBLE" in token.value:
                sql.substitute([token], b"INVISIBLE")

    def _rewrite_options(self, sql: Sql, name: str, tokens: Sequence[Token]) -> None:
        """Make InnoDB the engine of a table and of its partitions, and remove the options of their storage."""
        for index, token in enumerate(tokens):
            # TYPE is the former spelling of ENGINE. In parentheses, it is more likely a column.
            if token.word == "ENGINE" or (token.word == "TYPE" and not token.depth):
                option = find_option(tokens[index : index + 3], token.word)
                if option and option[-1].is_name and (engine := option[-1].value).upper() != "INNODB":
                    if engine.upper() not in _PLAIN_ENGINES:
                        problem = f"table {name} has the engine {engine}, and would not have the same rows in InnoDB"
                        raise DumpError(f"{problem}: replace it by an ordinary table or a view")
                    self._contents.record_change("became InnoDB, the only engine that is replicated", name)
                    sql.substitute(option, b"ENGINE=InnoDB")
            for option_name in map(str.split, _STORAGE_OPTIONS):
                if token.word == option_name[0]:
                    sql.substitute(find_option(tokens[index : index + len(option_name) + 2], *option_name))
