"""Find what would change its meaning in the cluster. Imports of dumps and live imports run the same checks.

The checks query a server: the cluster after it has loaded a dump into the import database, or the old server of a
live import. A `Trap` is a reason to refuse the import, together with its remedy.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from holdfast.core.contract.hooks.dumps import Query, Refusal, SqlScript
from holdfast.core.contract.hooks.live_import import Trap
from holdfast.engines.database.mariadb.sql_tokens import STRING, Quoting, Sql, list_words, quote_name

MAX_LISTED_NAMES = 10
_OBJECTS = """SELECT IF(TABLE_TYPE = 'VIEW', 'VIEW', ''), TABLE_NAME
    FROM information_schema.TABLES WHERE TABLE_SCHEMA = {database}
    UNION ALL SELECT ROUTINE_TYPE, ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = {database}
    UNION ALL SELECT 'EVENT', EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA = {database}
    UNION ALL SELECT 'TRIGGER', TRIGGER_NAME FROM information_schema.TRIGGERS
    WHERE TRIGGER_SCHEMA = {database} AND LEFT(TRIGGER_NAME, 9) <> 'holdfast_'"""
_FOREIGN_KEYS = """SELECT TABLE_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS
    WHERE CONSTRAINT_SCHEMA = {database} AND UNIQUE_CONSTRAINT_SCHEMA <> {database}"""
_TEXT_COLUMNS = """SELECT TABLE_NAME, CHARACTER_SET_NAME, COLUMN_NAME FROM information_schema.COLUMNS
    WHERE TABLE_SCHEMA = {database} AND CHARACTER_SET_NAME NOT IN ('ascii', 'binary')
    AND TABLE_NAME NOT IN (SELECT TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_SCHEMA = {database})"""
# Counts a sample of the texts that are not ASCII, and those of them that came as UTF-8 over a connection with another
# character set. Such a text gets shorter when its bytes in that character set are read as UTF-8.
_SAMPLE = """SELECT COUNT(*), COUNT(IF(
    CHAR_LENGTH(CONVERT(CAST(CONVERT(text USING {charset}) AS BINARY) USING utf8mb4)) < CHAR_LENGTH(text), 1, NULL))
    FROM (SELECT {text} AS text FROM {table} WHERE LENGTH({text}) > CHAR_LENGTH({text}) LIMIT 100) AS sample"""
_UNICODE = ("utf", "ucs")
_BUILT_IN_QUALIFIERS = {"new", "old", "information_schema", "mariadb_schema", "oracle_schema", "sys"}
_ACCOUNT_FUNCTIONS = {"USER", "CURRENT_USER", "SESSION_USER", "SYSTEM_USER", "CURRENT_ROLE"}
# A function after one of the first words decides something. After one of the others, its result is only stored.
_DECIDING_WORDS = {"WHERE", "ON", "HAVING", "IF", "ELSEIF", "CASE", "WHEN", "RETURN"}
_STORING_WORDS = {"SET", "VALUES", "VALUE", "SELECT", "THEN", "ELSE", "CALL", ";"}
_UTC_NAMES = {"+00:00", "+0:00", "-00:00", "UTC", "ETC/UTC"}
# These modes only refuse statements, and the cluster is at most as strict. So their difference changes no answer.
_HARMLESS_MODES = {
    *("", "NO_AUTO_CREATE_USER", "NO_ENGINE_SUBSTITUTION", "ONLY_FULL_GROUP_BY", "NO_ZERO_DATE", "NO_ZERO_IN_DATE"),
    *("ERROR_FOR_DIVISION_BY_ZERO", "STRICT_ALL_TABLES", "TRADITIONAL"),
}


@dataclass(frozen=True, slots=True)
class ImportSource:
    """A database to check.

    - ``database``: its name on the server that is queried.
    - ``old_name``, ``new_name``: its name on the old server ("" if unknown), and in the cluster.
    - ``settings``: the old server's ``time_zone``, ``sql_mode`` and ``character_set_server``, as far as known.
    - ``parameters``: the names of the parameters that the cluster file sets. The operator has decided on these.
    """

    database: str
    old_name: str
    new_name: str
    settings: Mapping[str, str]
    parameters: Collection[str]


def format_names(names: Iterable[str]) -> str:
    """Return the first few names in alphabetical order, and the number of the others."""
    ordered = sorted(set(names))
    more = f" and {len(ordered) - MAX_LISTED_NAMES} more" if len(ordered) > MAX_LISTED_NAMES else ""
    return ", ".join(ordered[:MAX_LISTED_NAMES]) + more


def find_refusals(source: ImportSource) -> SqlScript[list[Trap]]:
    """Return the reasons why a database would not give the same answers in the cluster."""
    traps = list(check_settings(source))
    if rows := (yield from _select(_FOREIGN_KEYS, source)):
        problem = f"tables have foreign keys into another database: {format_names(name for (name,) in rows)}"
        traps.append(Trap(problem, "drop those keys on the old server"))
    traps += yield from _check_code(source)
    has_unicode_default = source.settings.get("character_set_server", "").startswith("utf8")
    if "character_set_server" not in source.parameters and not has_unicode_default:
        traps += yield from _check_text(source)
    return traps


def check_settings(source: ImportSource) -> Iterator[Trap]:
    """Yield the old server's settings that differ from the cluster's defaults, unless the cluster file sets them."""
    zone = source.settings.get("time_zone", "UTC")
    if zone.upper() not in _UTC_NAMES and "default_time_zone" not in source.parameters:
        yield Trap(
            f"the old server has the time zone {zone}, so NOW() and TIMESTAMP columns would give other times in UTC",
            _advise_parameter("default_time_zone", "Region/City", "UTC"),
        )
    mode = source.settings.get("sql_mode", "STRICT_TRANS_TABLES")
    if set(mode.split(",")) - _HARMLESS_MODES != {"STRICT_TRANS_TABLES"} and "sql_mode" not in source.parameters:
        yield Trap(
            f"the old server has sql_mode = '{mode}', so the site's statements could fail or mean something else",
            _advise_parameter("sql_mode", f'"{mode}"', "STRICT_TRANS_TABLES"),
        )


def _advise_parameter(name: str, old_value: str, default: str) -> str:
    return (
        f"add `parameters: {{{name}: {old_value}}}` to the database layer, and apply. "
        f"If the application sets this for each connection, {default} is right too"
    )


def _select(query: str, source: ImportSource) -> SqlScript[list[list[str]]]:
    return (yield from _ask(query.format(database="'" + source.database.replace("'", "''") + "'")))


def _ask(query: str) -> SqlScript[list[list[str]]]:
    rows = yield Query(query.encode())
    assert not isinstance(rows, Refusal)
    return [list(map(str, row)) for row in rows]


def _check_text(source: ImportSource) -> SqlScript[list[Trap]]:
    """Find text that an application without a character set of its own would read differently over utf8mb4."""
    columns, tables_by_charset = defaultdict(list), defaultdict(list)
    for table, charset, column in (yield from _select(_TEXT_COLUMNS, source)):
        columns[table, charset].append(f"CONVERT({quote_name(column)} USING utf8mb4)")
    old_default = source.settings.get("character_set_server", "")
    # A dump does not show the old default. It was hardly Unicode if most tables are not.
    has_other_default = old_default or 2 * sum(charset.startswith(_UNICODE) for _, charset in columns) < len(columns)
    for (table, own_charset), texts in columns.items():
        charset = old_default or ("latin1" if own_charset.startswith(_UNICODE) else own_charset)
        text, name = f"CONCAT_WS(' ', {', '.join(texts)})", quote_name(source.database, table)
        for count, garbled_count in (yield from _ask(_SAMPLE.format(text=text, table=name, charset=charset))):
            # A few garbled texts among sound ones were pasted that way, and say nothing about the connection.
            if int(count) and (has_other_default or 2 * int(garbled_count) > int(count)):
                tables_by_charset[charset].append(table)
    return [
        Trap(
            f"the text in {format_names(tables)} seems to come from connections with the character set {charset}. "
            "The cluster's default is utf8mb4, which would garble it",
            _advise_parameter("character_set_server", charset, "utf8mb4"),
        )
        for charset, tables in tables_by_charset.items()
    ]


def _check_code(source: ImportSource) -> SqlScript[list[Trap]]:
    """Find the views, routines, triggers and events that depend on the names of databases or accounts."""
    objects = yield from _select(_OBJECTS, source)
    object_names = {name.lower() for _, name in objects}
    names_by_database, account_users = defaultdict(list), []
    for kind, name in objects:
        # The definitions in information_schema have lost the escapes of their strings.
        for row in (yield from _ask(f"SHOW CREATE {kind} {quote_name(source.database, name)}")) if kind else ():
            mode, definition = ("", row[1]) if kind == "VIEW" else (row[1], row[3 if kind == "EVENT" else 2])
            sql = Sql(definition.encode(), Quoting.of(mode))
            if kind == "TRIGGER":
                # An import removes the database's name from the part before FOR EACH ROW.
                del sql.tokens[: list_words(sql.tokens).index("EACH")]
            # The server itself adds the database's name to the tables of a view.
            own_names = {source.new_name, source.database if kind == "VIEW" else ""}
            for database in find_databases(sql, source.old_name, object_names) - own_names:
                names_by_database[database].append(name)
            if depends_on_account(sql):
                account_users.append(name)
    traps = [
        Trap(
            f"the database is called {source.new_name} in the cluster, but "
            f"{'its old name' if database == source.old_name else f'the database {database}'} "
            f"is used in {format_names(names)}",
            f"define these again without `{database}.`",
        )
        for database, names in names_by_database.items()
    ]
    if account_users:
        problem = f"the account's name, which changes, decides the result of {format_names(account_users)}"
        traps.append(Trap(problem, "define these again without USER() and CURRENT_USER()"))
    return traps


def find_databases(sql: Sql, old_name: str, object_names: Collection[str]) -> set[str]:
    """Return the databases that a definition names. ``object_names`` are those of its database, in lower case."""
    names = [(index, token.value) for index, token in enumerate(sql.tokens) if token.is_name]
    # In a.b, `a` is a database unless it is a table or an alias. These also occur without a dot after them.
    known = {name.lower() for index, name in names if sql[index + 1].word != "."}
    known |= {*object_names, *_BUILT_IN_QUALIFIERS}
    databases = {
        name
        for index, name in names
        if sql[index + 1].word == "."
        and sql[index - 1].word != "."
        and (name.lower() not in known or (name == old_name and sql[index + 2].value.lower() in object_names))
    }
    if any(token.word == "EXECUTE" for token in sql.tokens):
        # The strings may be parts of a statement.
        for part in (Sql(token.value.encode()) for token in sql.tokens if token.word == STRING):
            databases |= find_databases(part, old_name, object_names) & {old_name}
    return databases


def depends_on_account(sql: Sql) -> bool:
    """Return whether a definition uses the name of the session's account in a condition, or returns it."""
    is_deciding = False
    for index, token in enumerate(sql.tokens):
        if token.word in _DECIDING_WORDS or token.word in _STORING_WORDS:
            is_deciding = token.word in _DECIDING_WORDS
        is_call = sql[index + 1].word == "(" or token.word.startswith("CURRENT_")
        if is_deciding and is_call and token.word in _ACCOUNT_FUNCTIONS:
            return True
    return False
