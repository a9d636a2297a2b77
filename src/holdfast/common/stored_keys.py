"""Let a field of a record have a name that differs from its key in JSON.

The keys must not change, because other versions of Holdfast read and write the same JSON.
"""

from collections.abc import Callable, Mapping
from typing import TypeVar

T = TypeVar("T")
_KEYS_BY_CLASS: dict[type, Mapping[str, str]] = {}


def stored_keys(**keys_by_field: str) -> Callable[[type[T]], type[T]]:
    """Return a class decorator that declares the JSON key of each named field.

    Only `host/records.py` and `to_json_data` use these keys; `dataclasses.asdict` does not.
    """

    def register(record_class: type[T]) -> type[T]:
        if record_class in _KEYS_BY_CLASS:
            raise TypeError(f"{record_class.__name__} declares its stored keys twice")
        _KEYS_BY_CLASS[record_class] = keys_by_field
        return record_class

    return register


def find_stored_key(record_class: type, field_name: str) -> str:
    """Return the JSON key that the class or a base class declares for a field, or else the field's name."""
    for base in record_class.__mro__:
        if key := _KEYS_BY_CLASS.get(base, {}).get(field_name):
            return key
    return field_name
