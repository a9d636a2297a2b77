"""Typed records: frozen dataclasses and named tuples, read from JSON and written as JSON.

Unknown keys are ignored, and a missing key takes the field's default. Two versions of a program can therefore read
each other's files and messages while hosts are upgraded one at a time.
"""

import dataclasses
import json
from collections.abc import Mapping, Sequence
from enum import Enum
from functools import cache
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, Literal, TypeVar, Union, cast, get_args, get_origin, get_type_hints

from holdfast.common.stored_keys import find_stored_key
from holdfast.host import files
from holdfast.host.errors import HostError

T = TypeVar("T")


class MalformedError(HostError, ValueError):
    """Data does not match the expected type; the message names the field, never its value."""


def load(kind: type[T], data: object) -> T:
    """Convert JSON data to the type ``kind``: a record, enum, path, literal, union, scalar, or a container of those.

    Raises MalformedError.
    """
    return cast(T, _load(kind, data, getattr(kind, "__name__", "record")))


def parse(kind: type[T], text: str | bytes) -> T:
    """Return the value in a JSON text. Raises MalformedError."""
    try:
        data = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise MalformedError(f"not JSON: {error}") from None
    return load(kind, data)


def read(kind: type[T], path: Path) -> T:
    """Return the value in a file. Raises MalformedError, and OSError as `files.open_for_reading` does."""
    with files.open_for_reading(path) as file:
        return parse(kind, file.read())


def read_or(kind: type[T], path: Path, default: T) -> T:
    """Return the value in a file, or ``default`` if the file is missing or malformed.

    Use this only for data that can be recomputed.
    """
    try:
        return read(kind, path)
    except (FileNotFoundError, MalformedError):
        return default


def dump(value: object) -> Any:
    """Return a value as JSON data; the inverse of `load`."""
    if _is_record(value):
        return {key: dump(getattr(value, name)) for name, key, _ in _fields(cast(type, type(value)))}
    if isinstance(value, Mapping):
        return {key: dump(item) for key, item in value.items()}
    if isinstance(value, list | tuple | frozenset):
        return [dump(item) for item in (sorted(value) if isinstance(value, frozenset) else value)]
    if isinstance(value, Enum):
        return value.value
    return str(value) if isinstance(value, Path) else value


def to_json(value: object) -> str:
    """Return a value as one line of JSON."""
    return json.dumps(dump(value))


def write(path: Path, value: object, mode: int = 0o644, owner: int = -1, group: int = -1) -> None:
    """Write a value to a file durably; see `files.replace`."""
    files.replace(path, to_json(value), mode, owner, group)


def _is_record(value_or_type: object) -> bool:
    """Return whether the argument is a dataclass, a named tuple, or an instance of either."""
    return dataclasses.is_dataclass(value_or_type) or hasattr(value_or_type, "_fields")


@cache
def _fields(kind: type) -> list[tuple[str, str, Any]]:
    """Return the name, the JSON key and the type of each field of a record."""
    names = [field.name for field in dataclasses.fields(kind)] if dataclasses.is_dataclass(kind) else kind._fields  # type: ignore[attr-defined]
    field_types = get_type_hints(kind)
    return [(name, find_stored_key(kind, name), field_types[name]) for name in names]


def _load(kind: Any, data: Any, location: str) -> Any:
    """Convert ``data`` to the type ``kind``. ``location`` is the path of the field, for error messages."""
    origin, type_args = get_origin(kind) or kind, get_args(kind)
    if kind in (Any, object) or (origin is Literal and data in type_args):
        return data
    if origin in (Union, UnionType):
        return _load_union(type_args, data, location)
    if _is_record(kind):
        return _load_record(kind, data, location)
    if origin in (dict, Mapping) and isinstance(data, dict):
        return {
            _load_key(type_args[0], key, location): _load(type_args[1], item, f"{location}.{key}")
            for key, item in data.items()
        }
    if origin in (list, tuple, set, frozenset, Sequence) and isinstance(data, list | tuple):
        # A tuple of fixed length has a type for each item. Other containers have one type for all items.
        has_fixed_length = origin is tuple and Ellipsis not in type_args
        kinds = type_args if has_fixed_length else type_args[:1] * len(data)
        if len(kinds) == len(data):
            items = (_load(item_kind, item, f"{location}[]") for item_kind, item in zip(kinds, data, strict=True))
            return tuple(items) if origin is Sequence else origin(items)
    return _load_scalar(kind, data, location)


def _load_key(kind: Any, key: str, location: str) -> Any:
    """Load a mapping key, converting it to int if required: JSON keys are always strings."""
    return _load(kind, int(key) if kind is int and str(key).isdecimal() else key, location)


def _load_scalar(kind: Any, data: Any, location: str) -> Any:
    if type(data) is kind and kind in (str, int, float, bool, NoneType):
        return data
    is_enum = isinstance(kind, type) and issubclass(kind, Enum)
    is_convertible = (kind is float and type(data) is int) or (kind is Path and type(data) is str)
    if is_enum or is_convertible:
        try:
            return kind(data)
        except (ValueError, OverflowError):
            pass
    raise MalformedError(f"{location}: expected {getattr(kind, '__name__', kind)}, found {type(data).__name__}")


def _load_union(kinds: tuple[Any, ...], data: Any, location: str) -> Any:
    errors = []
    for kind in kinds:
        try:
            return _load(kind, data, location)
        except MalformedError as error:
            errors.append(error)
    raise errors[0]


def _load_record(kind: Any, data: Any, location: str) -> Any:
    if not isinstance(data, dict):
        raise MalformedError(f"{location}: expected an object, found {type(data).__name__}")
    values = {
        name: _load(field_type, data[key], f"{location}.{key}")
        for name, key, field_type in _fields(kind)
        if key in data
    }
    try:
        return kind(**values)
    except TypeError as error:
        raise MalformedError(f"{location}: {error}") from None
