"""Each field by itself against its model, with every fault in words. Rules between fields: `cross_field_rules`."""

import json
from collections.abc import Iterable, Mapping
from copy import deepcopy
from itertools import takewhile
from typing import Any, TypeVar

from pydantic import BaseModel, ValidationError

from holdfast.design.validation_messages import FieldError, Known, existing, faults
from holdfast.design.yamltext import Fraction, Path, Whole

Model = TypeVar("Model", bound=BaseModel)

# Numbers become texts, a faulty value is taken out, then a part that cannot be without it, then the part around that.
_ROUNDS = 8


def validate(
    model: type[Model], data: Mapping[str, Any], at: Path, known: Known, stand_ins: Mapping[str, Any]
) -> tuple[Model | None, list[FieldError]]:
    """Return the model of the data, without its faulty parts when it has some, and the faults.

    ``at``: the path of the data in the document; ``stand_ins``: values for keys nothing can do without.
    The model is None when too little is left of the data.
    """
    rest = deepcopy(dict(data))
    found: list[FieldError] = []
    for _ in range(_ROUNDS):
        try:
            # As JSON: the library is strict about kinds there, yet takes lists for tuples and texts for enums.
            return model.model_validate_json(json.dumps(rest), strict=True), found
        except ValidationError as error:
            errors = error.errors(include_url=False)
        if _take_as_written(rest, errors):
            continue
        found = found or faults(errors, rest, at, known)
        if not _cut(rest, errors, stand_ins):
            break
    return None, found


def _take_as_written(data: dict[str, Any], errors: Iterable[Any]) -> bool:
    """Put the text of a number where a text is wanted; return whether there was any."""
    taken = False
    for path in [existing(data, each["loc"]) for each in errors if each["type"] == "string_type"]:
        *above, last = path or ("",)
        home: Any = data
        for step in above:
            home = home[step]
        if path and isinstance(home[last], Whole | Fraction):
            home[last] = home[last].written
            taken = True
    return taken


def _cut(data: dict[str, Any], errors: Iterable[Any], stand_ins: Mapping[str, Any]) -> bool:
    """Take out what is faulty; return False when that is the whole."""
    places = [(existing(data, each["loc"]) or each["loc"][:1]) for each in errors]
    # Before anything goes: a section may be faulty as a whole, and in a key too.
    present = {*data, *stand_ins}
    # A list goes as a whole, however many of its items are faulty.
    for keys in dict.fromkeys(
        tuple(map(str, takewhile(lambda step: isinstance(step, str), each))) for each in places
    ):
        if not keys or keys[0] not in present:
            return False
        _remove(data, keys, stand_ins)
    return True


def _remove(data: dict[str, Any], keys: tuple[str, ...], stand_ins: Mapping[str, Any]) -> None:
    inner = data
    for key in keys[:-1]:
        inner = inner.get(key, {})
    inner.pop(keys[-1], None)
    if len(keys) == 1 and keys[0] in stand_ins:
        data[keys[0]] = deepcopy(stand_ins[keys[0]])
