"""What a model finds wrong with data, told in the words of a cluster file."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import groupby
from typing import Any

from holdfast.design.errors import did_you_mean, nearest
from holdfast.design.yamltext import Path, glued
from holdfast.model.fields import shown
from holdfast.model.spec import Problem

# Error types of the model library that mean a value of the wrong kind, and the kind they ask for.
_KINDS = {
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
_NUMBERS = {"a whole number", "a number"}

# What to write where people often write something else: section, depth → example.
_EXAMPLES = {
    ("hosts", 1): "hosts: {a: 10.0.0.11, b: 10.0.0.12}",
    ("hosts", 2): "a: 10.0.0.11, or a: {address: 10.0.0.11, zone: rack1}",
    ("layers", 1): "layers: {cache: {hosts: [a, b, c]}}",
    ("layers", 2): "cache: {hosts: [a, b, c]}",
}

# Nothing can do without these.
_REQUIRED = {"name", "address", "hosts"}
# Keys that mean another thing in each place.
_COMMON = {"port", "name", "user", "key", "version", "engine", "hosts", "parameters", "settings", "keep", "packages"}

Known = Callable[[Path], frozenset[str]]


@dataclass(frozen=True, slots=True)
class FieldError(Problem):
    """A problem with what `once` needs to tell causes from consequences.

    ``lacks``: the key that is missing there; ``empty``: a part that cannot be empty is, so what belongs to it may
    stand beside it; ``about``: what is missing elsewhere, and is told in one place only.
    """

    lacks: str = ""
    empty: bool = False
    about: str = ""


def faults(errors: Iterable[Any], data: Any, at: Path, known: Known) -> list[FieldError]:
    """Translate a model's errors about the data at a path; ``known`` gives the keys that a mapping may have."""
    located = [(existing(data, each["loc"]), each) for each in errors]
    unknown = [_unknown((*at, *path), known) for path, each in located if each["type"] == "extra_forbidden"]
    bad_keys = [_bad_key((*at, *path), each) for path, each in located if each["loc"][-1:] == ("[key]",)]
    missing = [_missing(at, path, each) for path, each in located if each["type"] == "missing"]
    wrong = [pair for pair in located if not _is_key_error(pair[1])]
    return [*unknown, *bad_keys, *missing, *_wrong_values(at, wrong)]


def once(found: Iterable[FieldError]) -> tuple[FieldError, ...]:
    """Return faults without those that only follow from another one: one cause is told once."""
    every = tuple(found)
    strange = {each.path for each in every if each.on_key}
    hollow = {each.path[:-1] for each in every if each.empty and each.path not in strange}

    def follows(each: FieldError) -> bool:
        inside = any(each.path[:length] in strange for length in range(1, len(each.path) + (not each.on_key)))
        misspelt = any(path[:-1] == each.path and nearest(str(path[-1]), {each.lacks}) for path in strange)
        # The name of a section among the hosts, or strange keys beside an empty part: they are indented wrongly.
        misplaced = any(path[-1] == each.lacks for path in strange)
        beside = each.path in strange and each.path[:-1] in hollow
        return inside or beside or bool(each.lacks and (misspelt or misplaced))

    first = {each.about: each for each in reversed(every) if each.about}
    return tuple(each for each in every if not follows(each) and first.get(each.about, each) is each)


def existing(data: Any, loc: Iterable[Any]) -> Path:
    """Return the part of an error's place that is in the data, without the library's own marks."""
    path: list[str | int] = []
    for step in loc:
        if _has(data, step):
            data = data[step]
            path.append(step)
    return tuple(path)


def _has(data: Any, step: Any) -> bool:
    if isinstance(data, dict):
        return step in data
    return isinstance(data, list) and isinstance(step, int) and step < len(data)


def where(path: Path) -> str:
    """Return a path in words: ``host a``, ``port of layer app``, ``item 2 of packages of layer app``."""
    if path and isinstance(path[-1], int):
        return f"item {path[-1] + 1} of {where(path[:-1])}"
    if len(path) >= 2 and path[0] in {"hosts", "layers"}:
        inside = ".".join(map(str, path[2:]))
        return (f"{inside} of " if inside else "") + f"{str(path[0])[:-1]} {path[1]}"
    return ".".join(map(str, path)) or "the file"


def _is_key_error(error: Any) -> bool:
    return error["type"] in {"extra_forbidden", "missing"} or error["loc"][-1:] == ("[key]",)


def _unknown(path: Path, known: Known) -> FieldError:
    message = f"unknown key {str(path[-1])!r} in {where(path[:-1])}"
    return FieldError(path, message, _meant(str(path[-1]), path[:-1], known), on_key=True)


def _meant(key: str, parent: Path, known: Known) -> str:
    if key not in _COMMON and not nearest(key, known(parent)):
        home = next((place for place in _homes(parent, known) if key in known(place)), None)
        if home is not None:
            return f"{key!r} belongs in {where(home)}"
    return did_you_mean(key, known(parent))


def _homes(parent: Path, known: Known) -> list[Path]:
    sections: list[Path] = [(name,) for name in sorted(known(())) if name != "hosts"]
    layers: list[Path] = [("layers", name) for name in sorted(known(("layers",)))]
    return [place for place in (*sections, *layers, ()) if place != parent]


def _bad_key(path: Path, error: Any) -> FieldError:
    name = shown(str(path[-1]))
    words = _words(error).removesuffix(f", not {name}")
    return FieldError(path, f"the name {name} in {where(path[:-1])} {words}", _hint(error), on_key=True)


def _missing(at: Path, path: Path, error: Any) -> FieldError:
    place, key = (*at, *path), str(error["loc"][-1])
    return FieldError(place, f"missing key {key!r} in {where(place)}", lacks=key)


def _wrong_values(at: Path, located: list[tuple[Path, Any]]) -> list[FieldError]:
    ordered = sorted(located, key=lambda pair: tuple(map(str, pair[0])))
    groups = [(path, [each for _, each in group]) for path, group in groupby(ordered, key=lambda pair: pair[0])]
    inner = {path[:length] for path, _ in groups for length in range(len(path))}
    # A fault inside a value makes the library find the whole value wrong as well: the inner one says more.
    return [_wrong((*at, *path), errors) for path, errors in groups if path not in inner]


def _no_value(path: Path, wanted: str) -> FieldError:
    example = _EXAMPLES.get((str(path[0]), len(path)))
    free = "" if example or path[-1] in _REQUIRED or isinstance(path[-1], int) else ", or leave it out"
    if wanted == "a mapping of keys":
        hint = f"indent what belongs to it below it{free}" + (f", for example {example}" if example else "")
        return FieldError(path, f"{where(path)} has no value", hint, empty=True)
    return FieldError(path, f"{where(path)} has no value", f"give it {wanted or 'one'}{free}")


def _wrong(path: Path, errors: list[Any]) -> FieldError:
    if all(each["input"] is None for each in errors) and not any(each["type"] in _KINDS for each in errors):
        return _no_value(path, "")
    kinds = [_KINDS[each["type"]] for each in errors if each["type"] in _KINDS]
    if len(kinds) == len(errors):
        return _wrong_kind(path, list(dict.fromkeys(kinds)), errors[0]["input"])
    # A value of several allowed kinds has a fault for each of them.
    choices = sorted({_words(each) for each in errors if each["type"] not in _KINDS})
    if len(choices) + len(kinds) > 1 and all(words.startswith("must be ") for words in choices):
        return FieldError(path, f"{where(path)} {' or '.join([*choices, *dict.fromkeys(kinds)])}")
    words, hint = choices[0], next(filter(None, map(_hint, errors)), "")
    joint = "" if words.startswith(("must ", "cannot ")) else ":"
    return FieldError(path, f"{where(path)}{joint} {words}", hint)


def _hint(error: Any) -> str:
    """Return what to write instead, when whoever found the fault knows that."""
    return str(getattr(error.get("ctx", {}).get("error"), "hint", ""))


def _wrong_kind(path: Path, wanted: list[str], given: Any) -> FieldError:
    if given is None:
        return _no_value(path, " or ".join(wanted))
    message = f"{where(path)} must be {' or '.join(wanted)}, not {_kind(given)}"
    return FieldError(path, message, _kind_hint(path, wanted, given))


def _kind(given: Any) -> str:
    # The value itself is not shown: it may be a password that was not quoted.
    if isinstance(given, bool):
        return "true" if given else "false"
    if isinstance(given, float):
        return "a number with a decimal point" if abs(given) < 2**53 else "such a large one"
    names = {str: "text", int: "a number", dict: "a mapping", list: "a list"}
    return names.get(type(given), type(given).__name__)


def _kind_hint(path: Path, wanted: list[str], given: Any) -> str:
    if isinstance(given, str) and (sign := glued(given)):
        return f"a space is missing after {sign!r}"
    example = _EXAMPLES.get((str(path[0]), len(path)))
    if example:
        return f"for example {example}"
    if "text" in wanted and isinstance(given, bool | int | float):
        if given is True:
            return "it is not a switch (see docs/reference/cluster-yaml.md); for the word itself, use quotes"
        return "leave it out" if given is False else "write it in quotes"
    if _NUMBERS & set(wanted) and isinstance(given, str):
        return "write it without quotes" if given.strip().isdecimal() else ""
    if "true or false" in wanted and isinstance(given, str):
        return "write true or false, without quotes; YAML 1.2 knows no yes, no, on and off"
    if "a list" in wanted and isinstance(given, str):
        return "write it in [ ]"
    return ""


def _words(error: Any) -> str:
    kind, context = error["type"], error.get("ctx", {})
    if kind in {"value_error", "assertion_error"}:
        return str(context.get("error", error["msg"]))
    if kind in {"literal_error", "enum"}:
        return f"must be {context['expected']}" + _near_choice(error["input"], context["expected"])
    if kind == "string_pattern_mismatch":
        return f"must have the form {context['pattern']}"
    if kind == "too_short":
        return f"must have at least {context['min_length']} item{'s'[: context['min_length'] != 1]}"
    return _library_words(error["msg"])


def _library_words(message: str) -> str:
    message = message.replace("greater than or equal to", "at least").replace("less than or equal to", "at most")
    for subject in ("Input", "String", "Value", "List", "Tuple", "Dictionary"):
        message = message.replace(f"{subject} should ", "must ", 1) if message.startswith(subject) else message
    return message.removesuffix(".")


def _near_choice(given: Any, expected: str) -> str:
    choices = [word.strip("'") for word in expected.replace(" or ", ", ").split(", ")]
    if isinstance(given, str) and given.strip() in choices:
        return f"; write {given.strip()} without quotes"
    near = nearest(given, choices) if isinstance(given, str) else ""
    return f"; did you mean {near!r}?" if near else ""
