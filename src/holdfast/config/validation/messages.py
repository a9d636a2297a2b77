"""Translate Pydantic's validation errors into messages that use the terms of the cluster file."""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from holdfast.common.grouping import group_by_key
from holdfast.config.errors import closest_match, did_you_mean
from holdfast.config.fields import quote_input
from holdfast.config.spec import Problem
from holdfast.config.yamltext import Path, find_missing_space

# Pydantic's error types for a value of the wrong type, and the type that each expects.
_EXPECTED_TYPES = {
    "string_type": "text",
    "int_type": "a whole number",
    "int_from_float": "a whole number",
    "float_type": "a number",
    "bool_type": "true or false",
    "dict_type": "a mapping of keys",
    "model_type": "a mapping of keys",
    "list_type": "a list",
    "tuple_type": "a list",
    "none_required": "empty",
}
_NUMERIC_TYPES = {"a whole number", "a number"}

# Examples for the places that users often get wrong, keyed by the top-level key and the length of the path.
_EXAMPLES = {
    ("hosts", 1): "hosts: {a: 10.0.0.11, b: 10.0.0.12}",
    ("hosts", 2): "a: 10.0.0.11, or a: {address: 10.0.0.11, zone: rack1}",
    ("layers", 1): "layers: {cache: {hosts: [a, b, c]}}",
    ("layers", 2): "cache: {hosts: [a, b, c]}",
}

# Keys that can never be omitted.
_REQUIRED_KEYS = {"name", "address", "hosts"}
# Keys whose meaning depends on where they appear. If one of them is misplaced, the hint suggests no other section.
_AMBIGUOUS_KEYS = {
    "port",
    "name",
    "user",
    "key",
    "version",
    "engine",
    "hosts",
    "parameters",
    "settings",
    "keep",
    "packages",
}

KeysAtPath = Callable[[Path], frozenset[str]]


@dataclass(frozen=True, slots=True)
class FieldProblem(Problem):
    """A Problem with the details that `drop_consequences` needs to distinguish causes from consequences.

    - ``missing_key``: the key whose absence the error reports.
    - ``is_empty_section``: whether a required section is empty. A likely cause is that the section's keys are not
      indented, so that they are read as siblings of the section.
    - ``undefined_name``: a name that the file uses but does not define. Only the first error about it is reported.
    """

    missing_key: str = ""
    is_empty_section: bool = False
    undefined_name: str = ""


def translate_errors(errors: Iterable[Any], data: Any, prefix: Path, known_keys: KeysAtPath) -> list[FieldProblem]:
    """Translate a model's errors about the data at ``prefix``; ``known_keys`` gives the keys allowed at a path."""
    field_errors: list[FieldProblem] = []
    invalid_values: list[tuple[Path, Any]] = []
    for error in errors:
        path = (*prefix, *existing_path(data, error["loc"]))
        if error["type"] == "extra_forbidden":
            field_errors.append(_unknown_key_error(path, known_keys))
        elif error["loc"][-1:] == ("[key]",):
            field_errors.append(_bad_key_error(path, error))
        elif error["type"] == "missing":
            key = str(error["loc"][-1])
            field_errors.append(FieldProblem(path, f"missing key {key!r} in {describe_path(path)}", missing_key=key))
        else:
            invalid_values.append((path, error))
    return field_errors + _value_errors(group_by_key(invalid_values))


def drop_consequences(errors: Iterable[FieldProblem]) -> tuple[FieldProblem, ...]:
    """Drop the errors that merely result from another one, so that each cause is reported once."""
    all_errors = tuple(errors)
    bad_keys = {error.path for error in all_errors if error.on_key}
    parents_of_empty_sections = {
        error.path[:-1] for error in all_errors if error.is_empty_section and error.path not in bad_keys
    }

    def is_consequence(error: FieldProblem) -> bool:
        enclosing_path = error.path[:-1] if error.on_key else error.path
        is_below_bad_key = any(enclosing_path[: len(path)] == path for path in bad_keys)
        is_misspelt = any(
            path[:-1] == error.path and closest_match(str(path[-1]), {error.missing_key}) for path in bad_keys
        )
        # The next two cases indicate wrong indentation: a missing key that appears elsewhere, and an unknown key
        # that is a sibling of an empty section.
        is_misplaced = any(path[-1] == error.missing_key for path in bad_keys)
        is_beside_empty = error.path in bad_keys and error.path[:-1] in parents_of_empty_sections
        return is_below_bad_key or is_beside_empty or bool(error.missing_key and (is_misspelt or is_misplaced))

    first_by_undefined_name = {error.undefined_name: error for error in reversed(all_errors) if error.undefined_name}

    def is_repetition(error: FieldProblem) -> bool:
        return bool(error.undefined_name) and error is not first_by_undefined_name[error.undefined_name]

    return tuple(error for error in all_errors if not is_consequence(error) and not is_repetition(error))


def existing_path(data: Any, loc: Iterable[Any]) -> Path:
    """Return the steps of an error's location that exist in the data. Pydantic adds other steps, such as "[key]"."""
    path: list[str | int] = []
    for step in loc:
        if _contains(data, step):
            data = data[step]
            path.append(step)
    return tuple(path)


def _contains(data: Any, step: Any) -> bool:
    if isinstance(data, dict):
        return step in data
    return isinstance(data, list) and isinstance(step, int) and step < len(data)


def describe_path(path: Path) -> str:
    """Describe a path for a message: ``host a``, ``port of layer app``, ``item 2 of packages of layer app``."""
    if path and isinstance(path[-1], int):
        return f"item {path[-1] + 1} of {describe_path(path[:-1])}"
    if len(path) >= 2 and path[0] in {"hosts", "layers"}:
        subpath = ".".join(map(str, path[2:]))
        owner = f"host {path[1]}" if path[0] == "hosts" else f"layer {path[1]}"
        return f"{subpath} of {owner}" if subpath else owner
    return ".".join(map(str, path)) or "the file"


def _unknown_key_error(path: Path, known_keys: KeysAtPath) -> FieldProblem:
    message = f"unknown key {str(path[-1])!r} in {describe_path(path[:-1])}"
    return FieldProblem(path, message, _unknown_key_hint(str(path[-1]), path[:-1], known_keys), on_key=True)


def _unknown_key_hint(key: str, parent: Path, known_keys: KeysAtPath) -> str:
    if key not in _AMBIGUOUS_KEYS and not closest_match(key, known_keys(parent)):
        section = next((path for path in _other_sections(parent, known_keys) if key in known_keys(path)), None)
        if section is not None:
            return f"{key!r} belongs in {describe_path(section)}"
    return did_you_mean(key, known_keys(parent))


def _other_sections(parent: Path, known_keys: KeysAtPath) -> list[Path]:
    sections: list[Path] = [(name,) for name in sorted(known_keys(())) if name != "hosts"]
    layers: list[Path] = [("layers", name) for name in sorted(known_keys(("layers",)))]
    return [path for path in (*sections, *layers, ()) if path != parent]


def _bad_key_error(path: Path, error: Any) -> FieldProblem:
    name = quote_input(str(path[-1]))
    text = _error_text(error).removesuffix(f", not {name}")
    return FieldProblem(path, f"the name {name} in {describe_path(path[:-1])} {text}", _hint(error), on_key=True)


def _value_errors(errors_by_path: Mapping[Path, list[Any]]) -> list[FieldProblem]:
    parents = {path[:length] for path in errors_by_path for length in range(len(path))}
    # For an error inside a value, Pydantic also rejects the whole value. Keep only the more specific inner error.
    return [_value_error(path, errors) for path, errors in errors_by_path.items() if path not in parents]


def _no_value_error(path: Path, expected: str) -> FieldProblem:
    example = _EXAMPLES.get((str(path[0]), len(path)))
    is_optional_key = not isinstance(path[-1], int) and path[-1] not in _REQUIRED_KEYS
    omit_hint = ", or leave it out" if is_optional_key and not example else ""
    if expected == "a mapping of keys":
        hint = f"indent its keys below it{omit_hint}" + (f", for example {example}" if example else "")
        return FieldProblem(path, f"{describe_path(path)} has no value", hint, is_empty_section=True)
    return FieldProblem(path, f"{describe_path(path)} has no value", f"give it {expected or 'a value'}{omit_hint}")


def _value_error(path: Path, errors: list[Any]) -> FieldProblem:
    expected_types = [_EXPECTED_TYPES[error["type"]] for error in errors if error["type"] in _EXPECTED_TYPES]
    if not expected_types and all(error["input"] is None for error in errors):
        return _no_value_error(path, expected="")
    if len(expected_types) == len(errors):
        return _wrong_type_error(path, list(dict.fromkeys(expected_types)), errors[0]["input"])
    # If a value may have several types, Pydantic reports one error for each type. Combine these errors into one.
    texts = sorted({_error_text(error) for error in errors if error["type"] not in _EXPECTED_TYPES})
    if len(texts) + len(expected_types) > 1 and all(text.startswith("must be ") for text in texts):
        alternatives = [*texts, *dict.fromkeys(expected_types)]
        return FieldProblem(path, f"{describe_path(path)} {' or '.join(alternatives)}")
    text = texts[0]
    hint = next((hint for hint in map(_hint, errors) if hint), "")
    separator = "" if text.startswith(("must ", "cannot ")) else ":"
    return FieldProblem(path, f"{describe_path(path)}{separator} {text}", hint)


def _hint(error: Any) -> str:
    """Return the hint that the validator attached to its exception, or ""."""
    return str(getattr(error.get("ctx", {}).get("error"), "hint", ""))


def _wrong_type_error(path: Path, expected: list[str], value: Any) -> FieldProblem:
    if value is None:
        return _no_value_error(path, " or ".join(expected))
    message = f"{describe_path(path)} must be {' or '.join(expected)}, not {_describe_type(value)}"
    return FieldProblem(path, message, _type_hint(path, expected, value))


def _describe_type(value: Any) -> str:
    # The value itself is not shown: it may be a password that was not quoted.
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        # From 2**53 upwards, a float cannot represent every whole number.
        return "a number with a decimal point" if abs(value) < 2**53 else "a number this large"
    names = {str: "text", int: "a number", dict: "a mapping", list: "a list"}
    return names.get(type(value), type(value).__name__)


def _type_hint(path: Path, expected: list[str], value: Any) -> str:
    if isinstance(value, str) and (sign := find_missing_space(value)):
        return f"a space is missing after {sign!r}"
    example = _EXAMPLES.get((str(path[0]), len(path)))
    if example:
        return f"for example {example}"
    if "text" in expected and isinstance(value, bool | int | float):
        if value is True:
            return "it is not a boolean option (see docs/reference/cluster-yaml.md); quote it if you mean the text"
        return "leave it out" if value is False else "write it in quotes"
    if _NUMERIC_TYPES & set(expected) and isinstance(value, str):
        return "write it without quotes" if value.strip().isdecimal() else ""
    if "true or false" in expected and isinstance(value, str):
        return "write true or false, without quotes; in YAML 1.2, yes, no, on and off are text"
    if "a list" in expected and isinstance(value, str):
        return "write it in square brackets"
    return ""


def _error_text(error: Any) -> str:
    error_type, context = error["type"], error.get("ctx", {})
    if error_type in {"value_error", "assertion_error"}:
        return str(context.get("error", error["msg"]))
    if error_type in {"literal_error", "enum"}:
        # Pydantic spells a boolean as Python does.
        expected = "false" if context["expected"] == "False" else context["expected"]
        return f"must be {expected}" + _choice_suggestion(error["input"], context["expected"])
    if error_type == "string_pattern_mismatch":
        return f"must have the form {context['pattern']}"
    if error_type == "too_short":
        noun = "item" if context["min_length"] == 1 else "items"
        return f"must have at least {context['min_length']} {noun}"
    return _rephrase_pydantic_message(error["msg"])


def _rephrase_pydantic_message(message: str) -> str:
    message = message.replace("greater than or equal to", "at least").replace("less than or equal to", "at most")
    return re.sub("^(Input|String|Value|List|Tuple|Dictionary) should ", "must ", message).removesuffix(".")


def _choice_suggestion(value: Any, expected: str) -> str:
    choices = [word.strip("'") for word in expected.replace(" or ", ", ").split(", ")]
    if isinstance(value, str) and value.strip() in choices:
        return f"; write {value.strip()} without quotes"
    suggestion = closest_match(value, choices) if isinstance(value, str) else ""
    return f"; did you mean {suggestion!r}?" if suggestion else ""
