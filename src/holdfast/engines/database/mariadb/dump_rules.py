"""Select the statements of a MySQL dump to load, and rewrite them for a MariaDB cluster."""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile

from holdfast.core.contract.hooks.dumps import DumpContents, DumpError, EditText, Statement
from holdfast.engines.database.mariadb.dump_end import EndCheck
from holdfast.engines.database.mariadb.dump_tables import (
    ROW_ID_COLUMN,
    Table,
    TableRewriter,
    keep_rows_current,
    pin_collation,
)
from holdfast.engines.database.mariadb.dump_text import STRING, extract_strings, replace_strings, split_statements
from holdfast.engines.database.mariadb.sql_tokens import (
    COMMENT,
    DEFAULT_QUOTING,
    VARIABLE,
    Quoting,
    Sql,
    Token,
    find_option,
    list_words,
    split_clauses,
    tokenize,
)

SERVER_COLLATION = "utf8mb4_uca1400_ai_ci"
# A dump is loaded into a temporary database, and its tables are then moved to the application's database
# (`dump_loading.py`). Objects of these types do not move with the tables, so they are created again afterwards.
CODE_OBJECT_TYPES = {"VIEW", "TRIGGER", "PROCEDURE", "FUNCTION", "EVENT"}
# The first word of each clause that may precede a statement's object type, and the clause's number of tokens. The
# variable is a definer's host, and the parenthesis follows CURRENT_USER.
_MODIFIERS = {"OR": 2, "ALGORITHM": 3, "SQL": 3, "AGGREGATE": 1, "TEMPORARY": 1, "DEFINER": 3, VARIABLE: 1, "(": 2}
_INSERT_MODIFIERS = {"LOW_PRIORITY", "DELAYED", "HIGH_PRIORITY", "IGNORE", "INTO"}
# These numbers of tokens reach a statement's object type, and the table of an INSERT.
_HEAD_TOKENS, _INSERT_HEAD_TOKENS = 20, 8
# Statements about privileges or the whole server.
_SERVER_VERBS = {"GRANT", "REVOKE", "FLUSH", "CHANGE", "START", "STOP", "RESET", "PURGE", "INSTALL", "UNINSTALL"}
_TRANSACTION_STARTS = ("START TRANSACTION", "BEGIN ", "BEGIN WORK")
_SERVER_SETTINGS = ("global.", "persist.", "persist_only.", "gtid_", "sql_log_bin", "wsrep_")
# The settings that decide how the server reads the statements after them.
_READING_SETTINGS = {"names", "character_set_client", "collation_connection", "sql_mode", "time_zone"}
# In these character sets, the second byte of a character may be that of a backslash or a backtick.
_AMBIGUOUS_CHARSETS = {"big5", "cp932", "gb18030", "gbk", "sjis"}
_BETWEEN_ROWS = re.compile(rb"\)\s*,\s*\(")
# The comment in which mysqldump, or phpMyAdmin in any language, names the database.
_DATABASE_COMMENT = re.compile(rb"-- (?:Host: .* Database: (\S+)|[^`:]+: `([^`]+)`)")
# A comment that begins with /*!99997 is ignored by some members, and executed by others. No genuine dump has one.
_AMBIGUOUS_COMMENT = re.compile(rb"(/\*M?)(!0?99997)")


def format_default_collation(collation: str) -> str:
    """Return the value of ``character_set_collations`` that makes a collation the default of its character set."""
    return f"{collation.partition('_')[0]}={collation}"


def classify_statement(text: bytes) -> tuple[str, str]:
    """Return a statement's verb and object type: its first two words apart from modifiers, in upper case."""
    sql = Sql(text, limit=_HEAD_TOKENS)
    return sql[0].word, sql[_find_object_type(sql)].word


def _find_object_type(sql: Sql) -> int:
    index = 1
    while sql[index].word in _MODIFIERS:
        index += _MODIFIERS[sql[index].word]
    return index


def _find_name(sql: Sql, index: int) -> int:
    """Return the index of the name that follows ``index``, past IF NOT EXISTS and past the name of a database."""
    index += 1
    while sql[index].word in ("IF", "NOT", "EXISTS", *_INSERT_MODIFIERS):
        index += 1
    return index + 2 if sql[index + 1].word == "." else index


def is_plain_insert(text: bytes) -> bool:
    """Return whether a statement begins with INSERT or REPLACE. Most do, and this is faster than reading tokens."""
    return text[:7].upper().startswith((b"INSERT", b"REPLACE"))


def find_insert_table(text: bytes, quoting: Quoting = DEFAULT_QUOTING) -> Token | None:
    """Return the name of the table that a statement inserts into, or None for any other statement."""
    sql = Sql(text, quoting, _INSERT_HEAD_TOKENS)
    return sql[_find_name(sql, 0)] if sql[0].word in ("INSERT", "REPLACE") else None


def count_insert_rows(rows: bytes, quoting: Quoting) -> int:
    """Return the number of rows in the rest of an INSERT statement. Reading each token would be too slow."""
    return len(_BETWEEN_ROWS.findall(re.sub(quoting.pattern + b"|" + COMMENT, b"", rows, flags=re.DOTALL))) + 1


def extract_table_strings(chunks: Iterable[bytes], table: str) -> Iterator[bytes]:
    """Yield the string values in the rows of a table. Raises DumpError."""
    for statement in DumpTranslator(count_rows=False).split(chunks):
        if (name := find_insert_table(statement.text)) and name.value == table:
            yield from extract_strings(statement.text)


def read_assignments(sql: Sql) -> Iterator[tuple[str, Sequence[Token]]]:
    """Yield each variable of a SET statement, in lower case, with its value. A global variable is global.NAME."""
    for clause in split_clauses(sql.tokens[1:]):
        words = list_words(clause)
        equals = words.index("=") if "=" in words else 1
        name = ".".join(token.value for token in clause[:equals] if token.word != ":")
        yield _normalize_variable(name), clause[equals + ("=" in words) :]


def _normalize_variable(name: str) -> str:
    return name.lower().removeprefix("@@").removeprefix("session.").removeprefix("local.")


def is_optional_setting(text: bytes) -> bool:
    """Return whether a statement is a SET whose failure cannot change what later statements mean."""
    # A dump that was put together by hand may restore a setting from a variable in which it has saved nothing.
    return classify_statement(text)[0] == "SET" and not any(
        name in _READING_SETTINGS and VARIABLE not in (token.word for token in value)
        for name, value in read_assignments(Sql(text))
    )


def _escape_ambiguous_comments(statement: Statement, quoting: Quoting) -> Statement:
    """Escape each `_AMBIGUOUS_COMMENT` inside a statement's strings. Raises DumpError if one lies outside a string.

    The member that loads the dump may ignore such a comment, while the other members run it as code. Those members do
    not check privileges, so the code could do anything.
    """
    # Insert a backslash before the "!". Inside a string, this does not change the value. If the server parses the
    # text differently and sees no string there, the backslash turns the comment into an ordinary one.
    text, escape_count = _AMBIGUOUS_COMMENT.subn(rb"\1\\\2", statement.text)
    if escape_count:
        outside_strings = re.sub(b"(`[^`]*`|%b)|%b" % (COMMENT, STRING), rb"\1", statement.text, flags=re.DOTALL)
        if quoting != DEFAULT_QUOTING or _AMBIGUOUS_COMMENT.search(outside_strings):
            problem = f"line {statement.line} has a suspicious comment, and was not run"
            raise DumpError(f"{problem}: check the file's origin")
    return Statement(text, statement.line)


class DumpTranslator:
    """Rewrites a dump's statements in order, and records its contents.

    With ``count_rows``, it also counts the rows of each table, which is slow. If ``edit`` is given, it is applied to
    each string in the rows.

    - ``database``: the name of the dumped database, or "" while it is unknown.
    - ``variables``: the present values of the session's variables, as far as the dump has set them.
    - ``first_values``: the first value that the dump has given to each of them.
    """

    def __init__(self, *, count_rows: bool = True, edit: EditText | None = None, row_id_last: bool = False) -> None:
        self._count_rows, self._edit = count_rows, edit
        self.contents = DumpContents()
        self._rewriter = TableRewriter(self.contents, row_id_last=row_id_last)
        self.tables = self._rewriter.tables
        self.database = self._used_database = self._database_collation = ""
        self.variables: dict[str, str] = {}
        self.first_values: dict[str, str] = {}

    @property
    def collation(self) -> str:
        """The database's default collation. If the dump names none, that of most tables so far, or else ""."""
        return self._database_collation or next((name for name, _ in self._rewriter.collations.most_common(1)), "")

    @property
    def quoting(self) -> Quoting:
        """How the server will read the next statement."""
        return Quoting.of(self.variables.get("sql_mode", ""))

    def split(self, chunks: Iterable[bytes]) -> Iterator[Statement]:
        """Yield a dump's statements and comments unchanged, and follow its settings. Raises DumpError."""
        for statement in split_statements(chunks, lambda: self.quoting):
            if not is_plain_insert(statement.text) and next(tokenize(statement.text), Token()).word == "SET":
                self.record_settings(statement)
            yield statement

    def translate(self, chunks: Iterable[bytes]) -> Iterator[Statement]:
        """Yield the statements to run. Raises DumpError if the dump is incomplete or cannot keep its meaning."""
        end_check = EndCheck()
        for statement in self.split(chunks):
            end_check.feed(statement)
            if statement.text.startswith((b"--", b"#")):
                if not self.database and (match := _DATABASE_COMMENT.fullmatch(statement.text)):
                    self.database = (match[1] or match[2]).decode(errors="replace")
            elif text := self.translate_statement(statement):
                yield _escape_ambiguous_comments(Statement(text, statement.line), self.quoting)
        end_check.require_end()
        if self.collation not in ("", "binary", SERVER_COLLATION):
            parameter = f'parameters: {{character_set_collations: "{format_default_collation(self.collation)}"}}'
            message = (
                "the database's default collation changes (to apply it also to new tables that specify only a "
                f"character set, set `{parameter}`)"
            )
            self.contents.record_change(message, self.collation)
        for name in sorted(name for name, table in self.tables.items() if table.has_row_id):
            self.contents.record_change(
                f"had no primary key, so one was added: the invisible column {ROW_ID_COLUMN}", name
            )

    def translate_statement(self, statement: Statement, definer: str = "") -> bytes:
        """Return a statement as it should be run, or b"" to skip it. ``definer`` replaces an object's definer."""
        text, quoting = statement.text, self.quoting
        if table := find_insert_table(text, quoting):
            row_count = count_insert_rows(text[table.end :], quoting) if self._count_rows else 0
            self.contents.add_rows(table.value, row_count)
            if table.value in self.tables and self.tables[table.value].row_end_column:
                sql = Sql(text, quoting)
                keep_rows_current(sql, sql.tokens[sql.tokens.index(table) + 1 :], self.tables[table.value])
                text = sql.render()
            return self._edit_insert(text, table, self._edit) if self._edit else text
        sql = Sql(text, quoting)
        type_index = _find_object_type(sql)
        verb, object_type = sql[0].word, sql[type_index].word
        if verb == "SET":
            return _rewrite_settings(sql)
        if verb == "USE" or object_type in ("DATABASE", "SCHEMA"):
            return self._translate_database_statement(sql, statement.line, 0 if verb == "USE" else type_index)
        if verb == "ROLLBACK" or (verb, object_type) == ("CREATE", "PACKAGE"):
            raise DumpError(
                f"line {statement.line}: {verb} {object_type} cannot be imported; remove it from the dump"
            )
        if verb in ("LOCK", "UNLOCK", "COMMIT") or f"{verb} {object_type}" in _TRANSACTION_STARTS:
            return b""
        if verb in (*_SERVER_VERBS, "KILL") or object_type in ("USER", "ROLE", "SERVER", "TABLESPACE"):
            self.contents.record_change("left out, as Holdfast manages users and the server", f"{verb} {object_type}")
            return b""
        name_index = _find_name(sql, type_index)
        if object_type in CODE_OBJECT_TYPES and verb in ("CREATE", "ALTER"):
            self._record_code_object(object_type, sql[name_index].value)
            _rewrite_code_object(sql, type_index, name_index, definer)
        elif object_type == "SEQUENCE" and (cache := find_option(sql.tokens[name_index + 1 :], "CACHE")):
            # Galera refuses a sequence that caches values, because each member would have its own cache.
            sql.substitute(cache, b"NOCACHE")
        elif object_type == "TABLE":
            if list_words(sql.tokens[name_index + 1 :]) in (["DISABLE", "KEYS"], ["ENABLE", "KEYS"]):
                return b""
            self._rewrite_table_statement(sql, name_index)
        return sql.render()

    def record_settings(self, statement: Statement) -> None:
        """Follow a SET statement. Raises DumpError."""
        for name, tokens in read_assignments(Sql(statement.text, self.quoting)):
            # Of an expression such as CONCAT(@@sql_mode, ',ANSI'), this makes a list that has the right modes.
            value = ",".join(
                self.variables.get(_normalize_variable(token.value), "") if token.word == VARIABLE else token.value
                for token in tokens
            )
            self.variables[name] = value
            self.first_values.setdefault(name, value)
            if name in ("names", "character_set_client") and value.lower().split(",")[0] in _AMBIGUOUS_CHARSETS:
                problem = f"line {statement.line}: text in the character set {value} cannot be read safely"
                raise DumpError(f"{problem}; dump again with --default-character-set=utf8mb4")

    def _edit_insert(self, text: bytes, name: Token, edit: EditText) -> bytes:
        size_checks = self.tables.get(name.value, Table()).size_checks
        head = takewhile(lambda token: token.depth or token.word == "(", tokenize(text[name.end :], self.quoting))
        columns = [token.value.lower() for token in head if token.is_name] or size_checks
        checks_by_index = {
            index: size_checks[column] for index, column in enumerate(columns) if column in size_checks
        }

        def edit_value(value: bytes, column_index: int) -> bytes:
            fits_column = checks_by_index.get(column_index, lambda _: True)
            return edit(name.value, value, fits_column)

        return replace_strings(text, edit_value)

    def _translate_database_statement(self, sql: Sql, line: int, type_index: int) -> bytes:
        """Keep only the default collation of a statement about the database: tables and routines inherit it."""
        name_index = _find_name(sql, type_index)
        if sql[0].word != "ALTER":
            name = sql[name_index].value
            if self._used_database not in ("", name):
                problem = f"the dump has several databases, {self._used_database} and {name} (line {line})"
                raise DumpError(f"{problem}: dump only the application's database")
            self.database = self._used_database = name
        if not (collation := pin_collation(sql, sql.tokens[name_index:])).isidentifier():
            return b""
        self._database_collation = collation
        return f"ALTER DATABASE COLLATE {collation}".encode()

    def _record_code_object(self, object_type: str, name: str) -> None:
        if object_type == "VIEW":
            self.contents.views.add(name)
        elif object_type == "EVENT":
            self.contents.record_change(
                "loaded, but no scheduler runs them: give the application a job with `schedule`", "events"
            )
        elif self.variables.get("sql_mode") == "NO_AUTO_VALUE_ON_ZERO":
            self.contents.record_change("keep the dump's sql_mode, NO_AUTO_VALUE_ON_ZERO, which is not strict", name)

    def _rewrite_table_statement(self, sql: Sql, name_index: int) -> None:
        verb, name, rest = sql[0].word, sql[name_index].value, sql.tokens[name_index + 1 :]
        if verb == "DROP":
            for table, *_ in split_clauses(sql.tokens[name_index:]):
                self.contents.rows.pop(table.value, None)
                self.tables.pop(table.value, None)
        elif verb == "ALTER":
            self._rewriter.alter(sql, name, rest)
        elif verb == "CREATE" and sql[name_index + 1].word == "(":
            self.contents.add_rows(name, 0)
            self._rewriter.create(sql, name, rest)
        # The server writes the database's name into a default such as nextval(`shop`.`numbers`).
        for index, token in enumerate(sql.tokens):
            is_sequence_call = token.word in ("NEXTVAL", "LASTVAL") and sql[index + 3].word == "."
            if is_sequence_call and self.database in ("", sql[index + 2].value):
                sql.substitute(sql.tokens[index + 2 : index + 4])


def _rewrite_settings(sql: Sql) -> bytes:
    """Return a SET statement without the server's own settings; b"" if nothing is left."""
    clauses, kept_count = split_clauses(sql.tokens[1:]), 0
    for clause, (name, value) in zip(clauses, read_assignments(sql), strict=True):
        if name.startswith(_SERVER_SETTINGS):
            sql.substitute(clause, b"@holdfast_skipped = 0")
            continue
        kept_count += 1
        # Without autocommit, a transaction could exceed Galera's limit of 2 GB. The loader makes smaller ones itself.
        if name == "autocommit":
            sql.substitute(value, b"1")
    return sql.render() if kept_count else b""


def _rewrite_code_object(sql: Sql, type_index: int, name_index: int, definer: str) -> None:
    """Replace the DEFINER clause. Remove the database's name from that of a trigger and of its table."""
    words = list_words(sql.tokens)
    if "DEFINER" in words[:type_index] and words[(start := words.index("DEFINER")) + 1] == "=":
        end = start + 3 + {VARIABLE: 1, "(": 2}.get(words[start + 3], 0)
        sql.substitute(sql.tokens[start:end], f"DEFINER={definer}".encode() if definer else b"")
    if sql[type_index].word == "TRIGGER" and "ON" in words[name_index:]:
        for index in (name_index, _find_name(sql, words.index("ON", name_index))):
            if sql[index - 1].word == ".":
                sql.substitute(sql.tokens[index - 2 : index])


def translate_definition(definition: bytes, definer: str = "", set_statement: str = "") -> bytes:
    """Rewrite the answer to a SHOW CREATE statement as it would be rewritten in a dump. Raises DumpError.

    A view, trigger, routine or event gets ``definer`` as its DEFINER; ``set_statement`` has its settings. If a table
    needs `ROW_ID_COLUMN`, that column is added last, because a replica identifies columns by their position.
    """
    translator = DumpTranslator(row_id_last=True)
    translator.record_settings(Statement(set_statement.encode(), 1))
    text = translator.translate_statement(Statement(definition, 1), definer)
    return _escape_ambiguous_comments(Statement(text, 1), translator.quoting).text
