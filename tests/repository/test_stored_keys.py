"""The JSON keys of every record that is stored or sent are pinned, because a renamed key loads as its default."""

import ast
import dataclasses
import os
import pkgutil
from collections.abc import Callable
from enum import Enum
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import get_args, get_origin, get_type_hints, is_typeddict

import holdfast

GOLDEN = Path(__file__).with_name("stored_keys.txt")
READERS = {"records.load", "records.parse", "records.read", "records.read_or"}
WRITERS = {
    "records.dump",
    "records.to_json",
    "records.write",
    "asdict",
    "_asdict",
    "to_json_data",
    "dump_without_none",
}


def is_record(kind):
    return isinstance(kind, type) and (
        dataclasses.is_dataclass(kind) or hasattr(kind, "_fields") or is_typeddict(kind)
    )


def types_in(hint):
    yield get_origin(hint) or hint
    for argument in get_args(hint):
        yield from types_in(argument) if not isinstance(argument, list) else ()


def reachable(kind, found):
    """Add a record, and the records and enums in its fields, to ``found``."""
    if kind not in found:
        found.add(kind)
        for hint in get_type_hints(kind).values() if is_record(kind) else ():
            for inner in types_in(hint):
                if isinstance(inner, type) and (is_record(inner) or issubclass(inner, Enum)):
                    reachable(inner, found)
    return found


@cache
def is_plain_data(kind):
    """Return whether a record holds no functions, and no objects of Holdfast other than records and enums."""
    records = reachable(kind, set())
    hints = (hint for record in records if is_record(record) for hint in get_type_hints(record).values())
    inner_types = (inner for hint in hints for inner in types_in(hint) if isinstance(inner, type))
    return not any(
        inner is Callable or (inner.__module__.startswith("holdfast") and inner not in records)
        for inner in inner_types
    )


def records_named_in(node, module):
    for name in ast.walk(node):
        if isinstance(name, ast.Name) and isinstance(getattr(name, "ctx", None), ast.Load):
            yield from filter(is_record, types_in(vars(module).get(name.id)))


def called_name(call):
    """Return "records.load" for a function of that module, and the last name for any other."""
    name = getattr(call.func, "attr", None) or getattr(call.func, "id", "")
    return f"records.{name}" if getattr(getattr(call.func, "value", None), "id", "") == "records" else name


def writes_json(node):
    return any(isinstance(call, ast.Call) and called_name(call) in WRITERS for call in ast.walk(node))


def stored_records_of(module):
    """Yield the records that a module declares as stored, reads from JSON, or uses where it writes JSON."""
    source = Path(module.__file__).read_text()
    if not any(word in source for word in ("stored_keys", "TypedDict", "(**", *READERS, *WRITERS)):
        return
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ClassDef) and is_record(kind := vars(module).get(node.name)):
            is_declared = any("stored_keys" in ast.unparse(decorator) for decorator in node.decorator_list)
            if is_declared or is_typeddict(kind) or (writes_json(node) and is_plain_data(kind)):
                yield kind
        elif isinstance(node, ast.Call) and called_name(node) in READERS:
            yield from records_named_in(node.args[0], module)
        elif isinstance(node, ast.Call) and not node.args and [keyword.arg for keyword in node.keywords] == [None]:
            yield from filter(is_plain_data, records_named_in(node.func, module))
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and writes_json(node):
            yield from filter(is_plain_data, records_named_in(node, module))


def describe(kind, find_stored_key):
    if issubclass(kind, Enum):
        return f"{kind.__name__} = {' | '.join(sorted(repr(member.value) for member in kind))}\n"
    names = (
        [field.name for field in dataclasses.fields(kind)] if dataclasses.is_dataclass(kind) else get_type_hints(kind)
    )
    return f"{kind.__name__}: {' '.join(sorted(find_stored_key(kind, name) for name in names))}\n"


def test_the_stored_keys_are_those_of_the_golden_file():
    """Other versions read these keys. Renew the file (UPDATE_GOLDEN=1) only for new keys, or with a migration."""
    names = [module.name for module in pkgutil.walk_packages(holdfast.__path__, "holdfast.")]
    modules = [import_module(name) for name in names if name != "holdfast.__main__"]
    find_stored_key = next(module.find_stored_key for module in modules if hasattr(module, "find_stored_key"))
    found = set()
    for module in modules:
        for kind in stored_records_of(module):
            reachable(kind, found)
    text = "".join(sorted(describe(kind, find_stored_key) for kind in found))
    if os.environ.get("UPDATE_GOLDEN"):
        GOLDEN.write_text(text)
    assert text == GOLDEN.read_text()
