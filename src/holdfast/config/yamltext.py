"""Parse YAML into nodes that carry their line and column, and report syntax errors in plain language."""

import re
import unicodedata
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import takewhile
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.error import MarkedYAMLError
from ruamel.yaml.events import (
    AliasEvent,
    DocumentEndEvent,
    DocumentStartEvent,
    MappingEndEvent,
    MappingStartEvent,
    ScalarEvent,
    SequenceEndEvent,
    SequenceStartEvent,
    StreamEndEvent,
    StreamStartEvent,
)
from ruamel.yaml.reader import ReaderError

from holdfast.config.errors import LocatedError
from holdfast.config.fields import quote_input

MAX_DEPTH = 32
MAX_NODES = 20_000

Scalar = str | int | float | bool | None
Path = tuple[str | int, ...]

_INT = re.compile(r"[-+]?[0-9]{1,18}")
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]{1,2})?")
_NULLS = {"", "~", "null", "Null", "NULL"}
_BOOLEANS = {"true": True, "True": True, "TRUE": True, "false": False, "False": False, "FALSE": False}
_TAB_INDENT = re.compile(r" *\t")
_SURROGATE_PAIR = re.compile("[\ud800-\udbff][\udc00-\udfff]")
_UNICODE_LINE_BREAK = re.compile("[\x85\u2028\u2029]")
_CONTENT_LINE = re.compile(" *[^ #]")
_KEY_WITHOUT_SPACE = re.compile(r" *(- +)?[A-Za-z_][\w-]*:(?=[^\s:/])")
# A space that YAML takes for a letter, where it expects a real one: in the indentation, or after a key or a dash.
_ODD_SPACE = re.compile(r" *(- +)?([\w-]+:|-)?(?P<space>[^\S \t\r\n])")
_STRUCTURED_LINE = re.compile(r":( |$)|^ *(- |[\[\]{}#]|---)|,$")
_MISSING_SPACE_ERROR = ("a space is missing after ':'", "write 'key: value'")
# Characters forbidden in values: control characters except tab and line feed, lone surrogates, and Unicode
# noncharacters.
_FORBIDDEN_CHARACTER = re.compile("[\0-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff\ufdd0-\ufdef\ufeff\ufffe\uffff]")

# (fragment of the parser's message, our message, hint)
_PARSER_MESSAGES = (
    (
        "mapping values are not allowed",
        "a second ':' on this line, or a wrong indentation",
        "quote the text, or align the key with its siblings",
    ),
    ("expected '<document start>'", "unexpected text after the top-level value", "the file must be a single mapping"),
    ("could not find expected ':'", "a key without ':'", "write 'key: value'"),
    ("but found '}'", "a '}' without '{'", ""),
    ("but found ']'", "a ']' without '['", ""),
    ("but found ','", "a ',' outside a list", "quote values that contain commas"),
    ("expected <block end>", "not indented like its siblings", "keys of a mapping must start in the same column"),
    ("expected ',' or '}'", "a '{' is not closed, or a ',' is missing", ""),
    ("expected ',' or ']'", "a '[' is not closed, or a ',' is missing", ""),
    ("unexpected end of stream", "a quote is not closed", ""),
    ("expected the node content", "a value is missing here", ""),
    ("cannot start any token", "this character cannot begin a value", "put the value in quotes"),
    ("unknown escape character", "an unknown escape in double quotes", "use single quotes"),
)


class WrittenInt(int):
    """An integer that keeps its source text in ``written``, so that 010 is still "010" where text is expected."""

    written: str


class WrittenFloat(float):
    """A float that keeps its source text in ``written``, so that 1.10 is still "1.10" where text is expected."""

    written: str


# Parser messages whose real cause may be in an earlier line; see `_find_root_cause`.
_MESSAGES_AFTER_MISREAD_LINE = {"mapping values are not allowed", "could not find expected ':'"}


@dataclass(frozen=True, slots=True)
class Mark:
    """A position in the text, counted from 1."""

    line: int = 1
    column: int = 1

    def to_error(self, file: str, message: str, hint: str = "") -> LocatedError:
        """Return an error at this position in ``file``."""
        return LocatedError(file, self.line, self.column, message, hint)


@dataclass(frozen=True, slots=True)
class Entry:
    """A mapping entry: the position of its key, and its value."""

    at: Mark
    node: "Node"


@dataclass(frozen=True, slots=True)
class Node:
    """A value with its position; ``size`` is the number of nodes in it, with aliases expanded.

    ``written`` is the text of a scalar.
    """

    at: Mark
    value: "Scalar | tuple[Node, ...] | dict[str, Entry]"
    size: int = 1
    written: str = ""


class _FatalSyntaxError(Exception):
    """A syntax error after which parsing cannot continue."""

    def __init__(self, at: Mark, message: str, hint: str = "", follows_misread_line: bool = False) -> None:
        self.at, self.message, self.hint = at, message, hint
        # Whether the parser probably misinterpreted an earlier line.
        self.follows_misread_line = follows_misread_line
        super().__init__(message)


@lru_cache(maxsize=32)
def read(text: str, file: str, allows_merge_keys: bool = False) -> tuple[Node | None, tuple[LocatedError, ...]]:
    """Return the root node (None if there is none or parsing fails) and all syntax errors.

    The parser is slow, and a command often reads one text several times. The result is therefore cached, and
    callers must not change the nodes. With ``allows_merge_keys``, the key << is left for the caller to resolve.
    """
    try:
        _reject_unsafe_characters(text)
        builder = _Builder(text, allows_merge_keys)
        root = builder.read_document()
    except _FatalSyntaxError as error:
        tab_errors = _tab_errors(text, file)
        if any(tab_error.line == error.at.line for tab_error in tab_errors):
            return None, tab_errors
        at, message, hint = _find_root_cause(text, error) or (error.at, error.message, error.hint)
        return None, (at.to_error(file, message, hint),)
    return root, tuple(at.to_error(file, message, hint) for at, message, hint in builder.errors)


def to_plain_data(node: Node, path: Path = ()) -> Any:
    """Return a node as plain dicts, lists and scalars."""
    if isinstance(node.value, dict):
        return {key: to_plain_data(entry.node, (*path, key)) for key, entry in node.value.items()}
    if isinstance(node.value, tuple):
        return [to_plain_data(item) for item in node.value]
    # In layers.LAYER.environment.NAME, a boolean stays text as written: a program may accept "False" but not "false".
    is_variable = len(path) == 4 and path[0] == "layers" and path[2] == "environment"
    return node.written if is_variable and isinstance(node.value, bool) else node.value


def locate(root: Node, path: Path, on_key: bool = False) -> Mark:
    """Return the position of the last step of ``path`` that exists.

    This is the position of the step's key if ``on_key`` is set, or if the step's value is a mapping, a list or null.
    Otherwise it is the position of the value.
    """
    node, mark = root, root.at
    for step in path:
        entry = _find_child(node, step)
        if entry is None:
            break
        node = entry.node
        mark = entry.at if on_key or isinstance(node.value, dict | tuple | None) else node.at
    return mark


def _find_child(node: Node, step: str | int) -> Entry | None:
    """Return a mapping's entry or a list's item, or None."""
    if isinstance(node.value, dict):
        return node.value.get(str(step))
    if isinstance(node.value, tuple) and isinstance(step, int) and step < len(node.value):
        return Entry(node.value[step].at, node.value[step])
    return None


def paths(node: Node, prefix: Path = ()) -> Iterator[Path]:
    """Yield the path of every key in a node and its nested mappings, except keys whose value is null."""
    if isinstance(node.value, dict):
        for key, entry in node.value.items():
            if entry.node.value is not None:
                yield (*prefix, key)
            yield from paths(entry.node, (*prefix, key))


def _from_parser_mark(parser_mark: Any) -> Mark:
    return Mark(parser_mark.line + 1, parser_mark.column + 1)


def _mark_at_offset(text: str, offset: int) -> Mark:
    before = text[:offset]
    return Mark(before.count("\n") + 1, offset - before.rfind("\n"))


def _reject_unsafe_characters(text: str) -> None:
    offset = text.find("\0")
    if offset >= 0:
        raise _FatalSyntaxError(
            _mark_at_offset(text, offset), "a NUL byte: this is a binary file, not a cluster file"
        )
    if match := _UNICODE_LINE_BREAK.search(text):
        message = f"the character U+{ord(match[0]):04X} ends a line for some programs and not for others"
        raise _FatalSyntaxError(_mark_at_offset(text, match.start()), message, "remove it")


def _tab_errors(text: str, file: str) -> tuple[LocatedError, ...]:
    matches = ((number, _TAB_INDENT.match(line)) for number, line in enumerate(text.splitlines(), start=1))
    marks = [Mark(number, tab.end()) for number, tab in matches if tab]
    hint = "YAML allows spaces only: use two spaces"
    return tuple(at.to_error(file, f"line {at.line} is indented by a tab", hint) for at in marks)


def find_missing_space(text: str) -> str:
    """Return the character (":" or "-") after which ``text`` appears to lack a space, or ""."""
    if _KEY_WITHOUT_SPACE.match(text):
        return ":"
    return "-" if re.match(r"-[^\s-]", text) else ""


def _find_root_cause(text: str, error: _FatalSyntaxError) -> tuple[Mark, str, str] | None:
    """Look for the real cause of a syntax error in its line, or in the last non-blank, non-comment line before it.

    YAML reads a line without "key: value" as a string that continues on the next line, where the error then appears.
    """
    at, lines = error.at, text.splitlines()
    if fence := re.search("(?m)^```", text):
        hint = "remove the lines with ```, and any text around them"
        return _mark_at_offset(text, fence.start()), "this is a code fence of Markdown, not YAML", hint
    earlier_numbers = [number for number, line in enumerate(lines[: at.line - 1], 1) if _CONTENT_LINE.match(line)]
    for number in (*earlier_numbers[-1:], at.line):
        line = lines[number - 1] if number <= len(lines) else ""
        if cause := _find_odd_space(line, Mark(number)):
            return cause
        if match := _KEY_WITHOUT_SPACE.match(line):
            return (Mark(number, match.end()), *_MISSING_SPACE_ERROR)
    previous_line = lines[earlier_numbers[-1] - 1] if earlier_numbers else ""
    if error.follows_misread_line and previous_line and not _STRUCTURED_LINE.search(previous_line):
        mark = Mark(earlier_numbers[-1], len(previous_line) - len(previous_line.lstrip()) + 1)
        return mark, "this line is not 'key: value'", "put a colon and a space after each key"
    return None


def _find_odd_space(text: str, at: Mark) -> tuple[Mark, str, str] | None:
    """Return the error for an `_ODD_SPACE` in a text that begins at ``at``. Web pages and chats bring such spaces."""
    if not (match := _ODD_SPACE.match(text)):
        return None
    character = f"U+{ord(match['space']):04X} ({unicodedata.name(match['space'], 'control').lower()})"
    mark = Mark(at.line, at.column + match.start("space"))
    return mark, f"the character {character} is not a space in YAML", "replace each with an ordinary space"


def _join_surrogates(text: str) -> str:
    """Replace surrogate pairs, as produced by JSON escapes, with the characters that they encode."""
    return _SURROGATE_PAIR.sub(lambda pair: pair[0].encode("utf-16-le", "surrogatepass").decode("utf-16-le"), text)


def parse_scalar(text: str) -> Scalar:
    """Convert an unquoted scalar according to YAML 1.2, in which ``no`` and ``on`` are strings."""
    if text in _NULLS:
        return None
    if text in _BOOLEANS:
        return _BOOLEANS[text]
    if not _FLOAT.fullmatch(text):
        return text
    number = WrittenInt(text) if _INT.fullmatch(text) else WrittenFloat(text)
    number.written = text
    return number


def _parse_events(text: str) -> Iterator[Any]:
    at = Mark()
    try:
        for event in YAML(typ="safe", pure=True).parse(text):
            at = _from_parser_mark(event.start_mark)
            yield event
    except ReaderError as error:
        message = f"the character U+{ord(text[error.position]):04X} is not allowed in YAML"
        raise _FatalSyntaxError(_mark_at_offset(text, error.position), message, "remove it") from error
    except MarkedYAMLError as error:
        raise _translate_parser_error(error) from error
    except Exception as error:
        # Hostile input (bad escapes, odd directives) makes the parser raise arbitrary exceptions.
        raise _FatalSyntaxError(at, "not valid YAML: the parser cannot read what follows") from error


def _translate_parser_error(error: MarkedYAMLError) -> _FatalSyntaxError:
    mark = error.problem_mark or error.context_mark
    at = _from_parser_mark(mark) if mark else Mark()
    problem = error.problem or error.context or "not YAML"
    for fragment, message, hint in _PARSER_MESSAGES:
        if fragment in problem:
            note = _opening_line_note(error, at) if "closed" in message else ""
            is_misread = fragment in _MESSAGES_AFTER_MISREAD_LINE
            return _FatalSyntaxError(at, f"not valid YAML: {message}{note}", hint, is_misread)
    return _FatalSyntaxError(at, f"not valid YAML: {' '.join(problem.split())}")


def _opening_line_note(error: MarkedYAMLError, at: Mark) -> str:
    line = error.context_mark.line + 1 if error.context_mark else at.line
    return f" (it began in line {line})" if line != at.line else ""


class _Builder:
    """Builds nodes from the parser's events, limiting depth and size so that no input can exhaust the machine."""

    def __init__(self, text: str, allows_merge_keys: bool = False) -> None:
        self._allows_merge_keys = allows_merge_keys
        self.errors: list[tuple[Mark, str, str]] = []
        self._lines = text.splitlines()
        self._events = _parse_events(text)
        self._anchors: dict[str, Node] = {}
        self._node_count = 0

    def read_document(self) -> Node | None:
        """Return the root node of the only document, or None if there is no document."""
        root: Node | None = None
        for event in self._events:
            if isinstance(event, DocumentStartEvent) and root is not None:
                raise _FatalSyntaxError(
                    _from_parser_mark(event.start_mark), "a second document begins here", "only one is allowed"
                )
            if not isinstance(event, StreamStartEvent | StreamEndEvent | DocumentStartEvent | DocumentEndEvent):
                root = self._read_node(event, 0)
        return root

    def _read_node(self, event: Any, depth: int) -> Node:
        at = _from_parser_mark(event.start_mark)
        self._count_nodes(at, 1)
        if depth > MAX_DEPTH:
            raise _FatalSyntaxError(at, f"nested deeper than {MAX_DEPTH} levels")
        if isinstance(event, AliasEvent):
            return self._read_alias(event, at)
        node = self._build_value(event, at, depth)
        if event.anchor:
            self._anchors[event.anchor] = node
        return node

    def _build_value(self, event: Any, at: Mark, depth: int) -> Node:
        if event.tag:
            self.errors.append((at, f"the YAML tag {quote_input(str(event.tag))} is not supported", "remove it"))
        if isinstance(event, MappingStartEvent):
            return self._read_mapping(at, depth)
        if isinstance(event, SequenceStartEvent):
            return self._read_sequence(at, depth)
        assert isinstance(event, ScalarEvent)
        return self._read_scalar(event, at)

    def _read_scalar(self, event: ScalarEvent, at: Mark) -> Node:
        text = _join_surrogates(event.value)
        # After "key: ", such a space is part of the value.
        if event.style is None and (cause := _find_odd_space(text, at)) and not self._follows_key(at):
            raise _FatalSyntaxError(*cause)
        if match := _FORBIDDEN_CHARACTER.search(text):
            self.errors.append((at, f"the character U+{ord(match[0]):04X} is not allowed in a value", "remove it"))
            return Node(at, "")
        # A long text counts as several values, or aliases could repeat it until the memory is full.
        return Node(at, parse_scalar(text) if event.style is None else text, 1 + len(text) // 200, text)

    def _follows_key(self, at: Mark) -> bool:
        return self._lines[at.line - 1][: at.column - 1].rstrip().endswith(":")

    def _read_sequence(self, at: Mark, depth: int) -> Node:
        items = tuple(self._read_node(event, depth + 1) for event in self._events_until(SequenceEndEvent))
        return Node(at, items, 1 + sum(item.size for item in items))

    def _read_mapping(self, at: Mark, depth: int) -> Node:
        entries: dict[str, Entry] = {}
        for event in self._events_until(MappingEndEvent):
            self._read_entry(event, depth, entries)
        return Node(at, entries, 1 + sum(1 + entry.node.size for entry in entries.values()))

    def _read_entry(self, event: Any, depth: int, entries: dict[str, Entry]) -> None:
        at = _from_parser_mark(event.start_mark)
        if not isinstance(event, ScalarEvent):
            hint = "quote text that begins with '*', '{' or '['"
            raise _FatalSyntaxError(at, "a key must be plain text, not a list, mapping or alias", hint)
        # A key is always used as written. If it has a forbidden character, an error is recorded and the key is "".
        name = self._read_scalar(event, at).written
        node = self._read_node(next(self._events), depth + 1)
        if name == "<<" and event.style is None and not self._allows_merge_keys:
            hint = "to reuse a value, give it an anchor (&name) and refer to it with an alias (*name)"
            self.errors.append((at, "YAML 1.2 has no merge keys (<<)", hint))
        # Inside { }, YAML reads "key:value" as a key without a value. Report the missing space, and split the text.
        if node.value is None and event.style is None and (match := _KEY_WITHOUT_SPACE.match(name)):
            self.errors.append((Mark(at.line, at.column + match.end() - 1), *_MISSING_SPACE_ERROR))
            name, node = name[: match.end() - 1], Node(at, parse_scalar(name[match.end() :]))
        if name in entries:
            first_line = entries[name].at.line
            self.errors.append(
                (at, f"duplicate key {quote_input(name)}, first given in line {first_line}", "keep one of them")
            )
        entries.setdefault(name, Entry(at, node))

    def _events_until(self, end: type) -> Iterator[Any]:
        return takewhile(lambda event: not isinstance(event, end), self._events)

    def _read_alias(self, event: AliasEvent, at: Mark) -> Node:
        anchored_node = self._anchors.get(event.anchor)
        if anchored_node is None:
            alias = quote_input(f"*{event.anchor}")
            hint = f"a wildcard needs quotes: write {alias}" if event.anchor.startswith(".") else ""
            raise _FatalSyntaxError(at, f"the alias {alias} is undefined or refers to itself", hint)
        self._count_nodes(at, anchored_node.size)
        return replace(anchored_node, at=at)

    def _count_nodes(self, at: Mark, node_count: int) -> None:
        self._node_count += node_count
        if self._node_count > MAX_NODES:
            raise _FatalSyntaxError(at, f"more than {MAX_NODES} values", "each alias counts as all that it repeats")
