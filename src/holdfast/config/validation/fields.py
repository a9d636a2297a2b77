"""Validate each field against its model, with readable errors. Rules between fields are in `cross_field_rules`."""

import json
from collections.abc import Iterable, Mapping
from copy import deepcopy
from itertools import takewhile
from typing import Any, TypeVar

from pydantic import BaseModel, ValidationError

from holdfast.config.validation.messages import FieldProblem, KeysAtPath, existing_path, translate_errors
from holdfast.config.yamltext import Path, WrittenFloat, WrittenInt

Model = TypeVar("Model", bound=BaseModel)

# Validation is repeated after each correction of the data. For example, the first round converts numbers to text,
# the second removes an invalid value, and the third removes the section in which the value was required. Each further
# round can remove the next enclosing section.
_MAX_ROUNDS = 8


def validate(
    model: type[Model],
    data: Mapping[str, Any],
    path_prefix: Path,
    known_keys: KeysAtPath,
    placeholders: Mapping[str, Any],
) -> tuple[Model | None, list[FieldProblem]]:
    """Validate data against a model; return an instance, built without any invalid parts, and the errors.

    ``path_prefix`` is the data's path in the document. ``placeholders`` has the values that stand in for required
    top-level keys that are missing or invalid. The instance is None if too little valid data is left.
    """
    remaining_data = deepcopy(dict(data))
    field_errors: list[FieldProblem] = []
    for _ in range(_MAX_ROUNDS):
        try:
            # In JSON mode, pydantic is strict about types but accepts lists for tuples and strings for enums.
            return model.model_validate_json(json.dumps(remaining_data), strict=True), field_errors
        except ValidationError as error:
            errors = error.errors(include_url=False)
        if _convert_numbers_to_text(remaining_data, errors):
            continue
        field_errors = field_errors or translate_errors(errors, remaining_data, path_prefix, known_keys)
        if not _remove_invalid_parts(remaining_data, errors, placeholders):
            break
    return None, field_errors


def _convert_numbers_to_text(data: dict[str, Any], errors: Iterable[Any]) -> bool:
    """Where a string is expected, replace a number with its text as written. Return whether any was replaced."""
    has_converted = False
    for path in [existing_path(data, error["loc"]) for error in errors if error["type"] == "string_type"]:
        if not path:
            continue
        *parents, last = path
        container: Any = data
        for step in parents:
            container = container[step]
        if isinstance(container[last], WrittenInt | WrittenFloat):
            container[last] = container[last].written
            has_converted = True
    return has_converted


def _remove_invalid_parts(data: dict[str, Any], errors: Iterable[Any], placeholders: Mapping[str, Any]) -> bool:
    """Remove the invalid parts of the data. Return False if the data is invalid as a whole."""
    # A missing top-level key has no path in the data, so the first step of the error's location is used instead.
    paths = [(existing_path(data, error["loc"]) or error["loc"][:1]) for error in errors]
    # Record the keys before any removal. A section can have one error for itself and another for one of its keys, and
    # is then already gone when the second error is handled.
    present_keys = {*data, *placeholders}
    # Each path is cut before its first list index, so that a list with an invalid item is removed as a whole.
    key_paths = (takewhile(lambda step: isinstance(step, str), path) for path in paths)
    for keys in dict.fromkeys(tuple(map(str, key_path)) for key_path in key_paths):
        if not keys or keys[0] not in present_keys:
            return False
        _remove_key(data, keys, placeholders)
    return True


def _remove_key(data: dict[str, Any], keys: tuple[str, ...], placeholders: Mapping[str, Any]) -> None:
    section = data
    for key in keys[:-1]:
        section = section.get(key, {})
    section.pop(keys[-1], None)
    if len(keys) == 1 and keys[0] in placeholders:
        data[keys[0]] = deepcopy(placeholders[keys[0]])
