"""What of a MySQL dump is loaded, and how it must be written for a cluster of MariaDB."""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from holdfast.components.galera.dump_end import EndCheck
from holdfast.components.galera.dump_text import STRING, statements, texts_in, with_texts
from holdfast.model.dump import Contents, DumpError, Edit, Fits, Statement

# Galera tells rows apart by their key, so a table without one gets this column. Nobody sees it who does not name it.
ROW = "holdfast_row"
SERVER_COLLATION = "utf8mb4_uca1400_ai_ci"
_ADDED = f"`{ROW}` bigint unsigned NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY, ".encode()
_DROPPED = f"DROP COLUMN `{ROW}`, ".encode()

_TABLE = rb"(?:`(?P<quoted>[^`]+)`|(?P<bare>[\w$]+))"
_INSERT = re.compile(rb"\s*(?:INSERT|REPLACE)\s+(?:\w+\s+)*?INTO\s+" + _TABLE, re.IGNORECASE)
_CREATE = re.compile(rb"CREATE\s+TABLE\s+(?:IF\s+NOT\s+EXISTS\s+)?" + _TABLE + rb"\s*\(", re.IGNORECASE)
_ALTER = re.compile(rb"ALTER\s+TABLE\s+" + _TABLE + rb"\s*", re.IGNORECASE)
_DROP = re.compile(rb"DROP\s+TABLE\s+(?:IF\s+EXISTS\s+)?" + _TABLE, re.IGNORECASE)
_VIEW = re.compile(rb"\bVIEW\s+" + _TABLE, re.IGNORECASE)
_USE = re.compile(rb"(?:USE|CREATE\s+(?:DATABASE|SCHEMA)(?:\W+IF\s+NOT\s+EXISTS\W+)?)[\s*/]*" + _TABLE, re.IGNORECASE)
_STRING = re.compile(STRING, re.DOTALL)
_BETWEEN_ROWS = re.compile(rb"\)\s*,\s*\(")
_PRIMARY = re.compile(rb"\bPRIMARY\s+KEY\b", re.IGNORECASE)
_NUMBERED = re.compile(rb"`([^`]+)`[^`,]*?\bAUTO_INCREMENT\b(?!\s*=)", re.IGNORECASE)
# The first column of a key. InnoDB counts only in such a column; MyISAM also in a later one, for each group apart.
_LEADING = re.compile(
    rb"(?<!FOREIGN )\b(?:KEY|INDEX|UNIQUE)\b\s*(?:`[^`]*`\s*)?(?:USING \w+\s*)?\(\s*`([^`]+)`", re.IGNORECASE
)
_OWN_KEY = re.compile(rb"`([^`]+)`[^`,]*?\b(?:PRIMARY\s+KEY|UNIQUE)\b", re.IGNORECASE)
_COLUMN = re.compile(rb"(?:^|,)\s*`([^`]+)`\s+(\w+)(?:\((\d+))?")
_COLUMN_LIST = re.compile(rb"\s*\(([^)]+)\)")
_TYPE_BYTES = {b"tinytext": 255, b"tinyblob": 255, b"text": 65535, b"blob": 65535}
_KEYS = re.compile(rb"\b(?:DISABLE|ENABLE)\s+KEYS\b", re.IGNORECASE)

# What a statement is said to be before one sees its first two words.
_WHO = rb"(?:`[^`]*`|'[^']*'|[\w.%-]+)"
_DEFINER = re.compile(rb"\bDEFINER\s*=\s*" + _WHO + rb"(?:\s*@\s*" + _WHO + rb")?", re.IGNORECASE)
_BESIDES = re.compile(
    rb"/\*M?!\d*|\*/|\bALGORITHM\s*=\s*\w+|\bSQL\s+SECURITY\s+\w+|\bOR\s+REPLACE\b|\bAGGREGATE\b|\bTEMPORARY\b",
    re.IGNORECASE,
)
# These name tables, and stay behind when those are moved: they are made (again) where the tables come to.
CODE = {"VIEW", "TRIGGER", "PROCEDURE", "FUNCTION", "EVENT"}
# Rights, and what concerns a whole server.
_OF_SERVER = {"GRANT", "REVOKE", "FLUSH", "CHANGE", "START", "STOP", "RESET", "PURGE", "INSTALL", "UNINSTALL", "KILL"}
_OF_SESSION = {"LOCK", "UNLOCK", "BEGIN", "COMMIT", "ROLLBACK"}
_SERVER_SETTING = re.compile(rb"\b(?:GLOBAL|PERSIST|PERSIST_ONLY|GTID_\w+|SQL_LOG_BIN|WSREP_\w+)\b", re.IGNORECASE)
_AUTOCOMMIT = re.compile(rb"SET\s+AUTOCOMMIT\b", re.IGNORECASE)

_SETTINGS = re.compile(
    rb"(?P<kept>" + STRING + rb"|`[^`]*`)"
    rb"|\b(?:ENGINE|TYPE)\s*=\s*(?P<engine>\w+)"
    rb"|\b(?:ROW_FORMAT|KEY_BLOCK_SIZE)\s*=\s*\w+"
    rb"|\b(?:TABLESPACE|(?:DATA|INDEX)\s+DIRECTORY)\s*=?\s*(?:`[^`]*`|'[^']*')",
    re.IGNORECASE | re.DOTALL,
)
# Languages by whose rules MySQL 8 sorts, and MariaDB 11.8 does not; it has the order for all languages together.
_COLLATION = re.compile(
    rb"\butf8mb4_(?:bg|bs|gl|ja|mn_cyrl|nb|nn|ru|sr_latn|zh)_0900_(ai_ci|as_cs)(?:_ks)?\b", re.IGNORECASE
)

_TABLE_COLLATION = re.compile(rb"\bCOLLATE=(\w+)", re.IGNORECASE)
# Galera's members disagree on whether a comment with this version is code. No dump has one.
_DISPUTED_COMMENT = re.compile(rb"(/\*M?)(!0?99997)")


def default_of(collation: str) -> str:
    """Return the value of ``character_set_collations`` that makes a collation the default of its character set."""
    return f"{collation.partition('_')[0]}={collation}"


def name_in(found: re.Match[bytes]) -> str:
    """Return the name that a pattern has found."""
    return (found["quoted"] or found["bare"]).decode(errors="replace")


def rows_in(insert: bytes) -> int:
    """Return how many rows a statement brings."""
    return len(_BETWEEN_ROWS.findall(_STRING.sub(b"", insert))) + 1


def _fits(kind: bytes, width: bytes, text: bytes) -> bool:
    size = len(text.decode(errors="surrogateescape")) if kind.endswith(b"char") else len(text)
    return size <= int(width or _TYPE_BYTES.get(kind, size))


def texts(pieces: Iterable[bytes], table: str) -> Iterator[bytes]:
    """Yield the texts in the rows of a table. Raises DumpError."""
    for each in statements(pieces):
        if (found := _INSERT.match(each.text)) and name_in(found) == table:
            yield from texts_in(each.text)


def _without_disputed_comment(statement: Statement) -> Statement:
    """Refuse such a comment, which privileges cannot confine in a real import: that has to be replicated."""
    # In a string the backslash changes nothing. If the server sees no string there, it makes an ordinary comment.
    text, escaped = _DISPUTED_COMMENT.subn(rb"\1\\\2", statement.text)
    if escaped and _DISPUTED_COMMENT.search(_STRING.sub(b"", statement.text)):
        raise DumpError(f"line {statement.line} has a comment that no dump has. It was not run. Who made this file?")
    return Statement(text, statement.line)


class Translation:
    """Goes through a dump from its beginning, and knows what it has seen. ``counts``: rows, too, which takes time."""

    def __init__(self, *, counts: bool = True, edit: Edit | None = None) -> None:
        self._counts, self._edit = counts, edit
        self.contents = Contents()
        self._database = ""
        self._without_key: set[str] = set()
        self._leading: dict[str, set[bytes]] = {}
        self._columns: dict[str, dict[bytes, Fits]] = {}
        self._collations = Counter[str]()

    @property
    def collation(self) -> str:
        """The collation of most tables so far; "" if they name none."""
        return next((name for name, _ in self._collations.most_common(1)), "")

    def steps(self, pieces: Iterable[bytes]) -> Iterator[Statement]:
        """Yield what is to be run. Raises DumpError for a dump that is not whole, or has more than one database."""
        end_check = EndCheck()
        for each in statements(pieces):
            end_check.feed(each)
            if not each.text.startswith((b"--", b"#")) and (text := self._translated(each)):
                yield _without_disputed_comment(Statement(text, each.line))
        end_check.require_end()
        if self.collation not in ("", "binary", SERVER_COLLATION):
            parameter = f'parameters: {{character_set_collations: "{default_of(self.collation)}"}}'
            what = f"the database's collation (new tables that name only a character set get it with {parameter})"
            self.contents.note(what, self.collation)
        for table in sorted(self._without_key):
            self.contents.note(f"had no primary key and got one, the invisible column {ROW}", table)

    def _translated(self, statement: Statement) -> bytes:
        """Return a statement as it is run; nothing for one that is not."""
        text = statement.text
        if found := _INSERT.match(text):
            self.contents.add(name_in(found), rows_in(text) if self._counts else 0)
            return self._edited(found, self._edit) if self._edit else text
        verb, what = words(text)
        if verb in ("USE", "CREATE", "DROP") and (verb == "USE" or what in ("DATABASE", "SCHEMA")):
            self._choose(statement)
            return b""
        if verb in _OF_SESSION or (verb, what) in (("START", "TRANSACTION"), ("ALTER", "DATABASE")):
            return b""
        if verb in _OF_SERVER or what in ("USER", "ROLE", "SERVER", "TABLESPACE"):
            self.contents.note("left out, as the application has its own user", f"{verb} {what}")
            return b""
        if (verb, what) == ("CREATE", "EVENT"):
            self.contents.note(
                "loaded, but no scheduler runs them: give the application a job with schedule", "events"
            )
        if (verb, what) == ("CREATE", "VIEW") and (view := _VIEW.search(text)):
            self.contents.views.add(name_in(view))
        if verb == "SET":
            return b"" if _SERVER_SETTING.search(text) or _AUTOCOMMIT.search(text) else self._sorted(text)
        text = self._sorted(_DEFINER.sub(b"", text) if what in CODE else text)
        return self._table(verb, text) if what == "TABLE" else text

    def _edited(self, insert: re.Match[bytes], edit: Edit) -> bytes:
        table, listed = name_in(insert), _COLUMN_LIST.match(insert.string, insert.end())
        known = self._columns.get(table, {})
        names = [each.strip().strip(b"`") for each in listed[1].split(b",")] if listed else list(known)
        fits = {place: known[name] for place, name in enumerate(names) if name in known}
        return with_texts(insert.string, lambda text, place: edit(table, text, fits.get(place, lambda _: True)))

    def _choose(self, statement: Statement) -> None:
        found = _USE.search(_BESIDES.sub(b" ", statement.text))
        name = name_in(found) if found else self._database
        if self._database and name != self._database:
            why = f"the dump has several databases, {self._database} and {name} (line {statement.line})"
            raise DumpError(f"{why}: make one of the application's database alone")
        self._database = name

    def _sorted(self, text: bytes) -> bytes:
        """Return a text with collations that MariaDB has."""
        return _COLLATION.sub(self._collation, text)

    def _collation(self, found: re.Match[bytes]) -> bytes:
        new = b"utf8mb4_0900_" + found[1]
        self.contents.note(
            "sorting that MariaDB lacks, and what takes its place", f"{_text(found[0])} → {_text(new)}"
        )
        return new

    def _table(self, verb: str, text: bytes) -> bytes:
        """Return a statement that makes, changes or drops a table."""
        if verb == "DROP":
            if found := _DROP.search(text):
                self.contents.rows.pop(name_in(found), None)
                self._without_key.discard(name_in(found))
            return text
        if verb == "ALTER":
            found = _ALTER.search(text)
            return b"" if _KEYS.search(text) else self._altered(text, found) if found else text
        if not (found := _CREATE.search(text)):
            return text
        name = name_in(found)
        self.contents.add(name, 0)
        self._collations.update(map(_text, _TABLE_COLLATION.findall(_STRING.sub(b"", text))))
        head, text = text[: found.end()], _SETTINGS.sub(self._setting(name), text[found.end() :])
        self._leading[name], self._columns[name] = set(), {}
        for column, kind, width in _COLUMN.findall(_STRING.sub(b"", text)):
            self._columns[name].setdefault(column, partial(_fits, kind.lower(), width))
        text = self._key(name, text) + text
        return head + self._counter_key(name, text, b"KEY") + text

    def _setting(self, table: str) -> Callable[[re.Match[bytes]], bytes]:
        def change(found: re.Match[bytes]) -> bytes:
            if found["kept"]:
                return found[0]
            if found["engine"] and found["engine"].lower() != b"innodb":
                self.contents.note("became InnoDB, which alone is copied to all servers", table)
            return b"ENGINE=InnoDB" if found["engine"] else b""

        return change

    def _key(self, table: str, columns: bytes) -> bytes:
        """Return the primary key that a new table lacks; some dumps add it when the rows are there."""
        bare = _STRING.sub(b"", columns)
        if _PRIMARY.search(bare):
            return b""
        if found := _NUMBERED.search(bare):
            return b"PRIMARY KEY (`" + found[1] + b"`), "
        self._without_key.add(table)
        return _ADDED

    def _counter_key(self, table: str, clauses: bytes, verb: bytes) -> bytes:
        """Return the key that InnoDB needs for an AUTO_INCREMENT column, if the table has none yet."""
        bare, leading = _STRING.sub(b"", clauses), self._leading.setdefault(table, set())
        leading.update(each.lower() for each in (*_LEADING.findall(bare), *_OWN_KEY.findall(bare)))
        if not (found := _NUMBERED.search(bare)) or found[1].lower() in leading:
            return b""
        leading.add(found[1].lower())
        self.contents.note("got a key on its AUTO_INCREMENT column, which now counts through the whole table", table)
        return verb + b" (`" + found[1] + b"`), "

    def _altered(self, text: bytes, found: re.Match[bytes]) -> bytes:
        """Return a change of a table, with the keys that it needs."""
        name = name_in(found)
        rest = self._instead_of_ours(name, text[found.end() :])
        return text[: found.end()] + self._counter_key(name, rest, b"ADD KEY") + rest

    def _instead_of_ours(self, name: str, rest: bytes) -> bytes:
        """Return the clauses of a change; when they bring a primary key, ours goes."""
        if name not in self._without_key:
            return rest
        bare = _STRING.sub(b"", rest)
        numbered = _NUMBERED.search(bare)
        if not _PRIMARY.search(bare) and not numbered:
            return rest
        self._without_key.discard(name)
        own = b"" if _PRIMARY.search(bare) or not numbered else b"ADD PRIMARY KEY (`" + numbered[1] + b"`), "
        return _DROPPED + own + rest


def words(text: bytes) -> tuple[str, str]:
    """Return the first two words of a statement that say what it is."""
    # A view or a trigger may be long, and says that at its beginning.
    found = re.findall(rb"\w+", _BESIDES.sub(b" ", _DEFINER.sub(b" ", text[:2000])))[:2]
    verb, what = (*(_text(each).upper() for each in found), "", "")[:2]
    return verb, what


def _text(text: bytes) -> str:
    return text.decode(errors="replace")
