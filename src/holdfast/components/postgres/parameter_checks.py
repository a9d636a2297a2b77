"""Validate a user's PostgreSQL parameters: name, type, range, and whether a change needs a restart.

``parameter_catalogue_VERSION.txt`` comes from PostgreSQL itself, via ``scripts/postgres-parameters``. The argument
``version`` is the major version throughout. Holdfast's own defaults are in `defaults.py`.
"""

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache

from holdfast.model.parameters import ParameterProblem, Scalar, suggest_spelling
from holdfast.model.templates import read_table

# The syntax of a name in postgresql.conf. A name with a dot belongs to an extension, and cannot be validated here.
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)?")
_NUMBER = re.compile(
    r"[ \t]*(?P<number>[-+]?(?:0[xX][0-9a-fA-F]+|(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]+)?))"
    r"[ \t]*(?P<unit>[A-Za-z]*)[ \t]*"
)
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_OCTAL = re.compile(r"[-+]?0[0-9]+")
# The size of each unit, for converting a value into its parameter's unit.
_BYTES_PER_UNIT = {"B": 1, "kB": 1024, "8kB": 8192, "MB": 1024**2, "GB": 1024**3, "TB": 1024**4}
_SECONDS_PER_UNIT = {"us": 1e-6, "ms": 1e-3, "s": 1, "min": 60, "h": 3600, "d": 86400}
# The words for a boolean value. PostgreSQL also accepts any unambiguous prefix of them.
_BOOLEANS = {"true": "on", "yes": "on", "on": "on", "1": "on", "false": "off", "no": "off", "off": "off", "0": "off"}
_KIND_DESCRIPTIONS = {"string": "text in quotes", "integer": "a whole number", "real": "a number"}
# Patroni ignores a value below these minimums, and uses its own default instead.
_PATRONI_MINIMUMS = {
    "max_connections": 25,
    "max_locks_per_transaction": 32,
    "max_replication_slots": 4,
    "max_wal_senders": 3,
    "max_worker_processes": 2,
    "wal_keep_size": 16,
}


@dataclass(frozen=True, slots=True)
class Parameter:
    """One entry of the catalogue.

    - ``kind``, ``context``: the columns ``vartype`` and ``context`` of pg_settings.
    - ``values``: the permitted values of an enum.
    - ``unit``: the unit of ``minimum`` and ``maximum``, and of a value that is written without a unit.
    """

    name: str
    kind: str
    context: str
    values: tuple[str, ...] = ()
    minimum: float = 0
    maximum: float = 0
    unit: str = ""


@cache
def catalogue(version: int) -> Mapping[str, Parameter]:
    """Return every built-in PostgreSQL parameter by its lowercase name."""
    lines = read_table(__package__, f"parameter_catalogue_{version}")
    parameters = (_parse_entry(*line.split(" ", 3)) for line in lines)
    return {parameter.name.lower(): parameter for parameter in parameters}


def _parse_entry(name: str, kind: str, context: str, constraints: str = "") -> Parameter:
    if kind == "enum":
        return Parameter(name, kind, context, tuple(constraints.split(",")))
    if kind not in ("integer", "real"):
        return Parameter(name, kind, context)
    minimum, maximum, *units = constraints.split()
    unit = units[0] if units else ""
    effective_minimum = max(float(minimum), _PATRONI_MINIMUMS.get(name, -math.inf))
    return Parameter(name, kind, context, (), effective_minimum, float(maximum), unit)


def needs_restart(name: str, version: int) -> bool:
    """Return whether changing a parameter requires a restart."""
    parameter = catalogue(version).get(name.lower())
    return parameter is not None and parameter.context == "postmaster"


def format_value(name: str, value: Scalar, version: int) -> str:
    """Format a value so that both PostgreSQL and Patroni accept it."""
    if isinstance(value, bool):
        return "on" if value else "off"
    text, parameter = str(value), catalogue(version).get(name.lower())
    if parameter and parameter.kind == "bool":
        return _parse_boolean(text) or text
    return text


def check_parameter(name: str, value: Scalar, version: int) -> ParameterProblem | None:
    """Return why PostgreSQL would refuse a parameter, or why Patroni would ignore it; None if it is valid."""
    if not _NAME.fullmatch(name):
        hint = "use letters, digits and _, with one dot after an extension's name"
        return ParameterProblem(f"{name[:60]!r} is not a valid PostgreSQL parameter name", hint, on_key=True)
    text = format_value(name, value, version)
    if _CONTROL_CHARACTER.search(text):
        return ParameterProblem(f"{name} must be one line of text")
    parameter = catalogue(version).get(name.lower())
    if parameter is None:
        return None if "." in name else _unknown_parameter_error(name, version)
    if parameter.context == "internal":
        return ParameterProblem(f"{parameter.name} cannot be set: it is read-only", "remove it", on_key=True)
    if isinstance(value, bool) and parameter.kind in _KIND_DESCRIPTIONS:
        return ParameterProblem(
            f"{parameter.name} must be {_KIND_DESCRIPTIONS[parameter.kind]}, not {str(value).lower()}"
        )
    return _check_value(parameter, text)


def _unknown_parameter_error(name: str, version: int) -> ParameterProblem:
    hint = suggest_spelling(name, (parameter.name for parameter in catalogue(version).values()))
    extension_hint = "write an extension's parameter as extension.name"
    return ParameterProblem(f"PostgreSQL {version} has no parameter {name!r}", hint or extension_hint, on_key=True)


def _check_value(parameter: Parameter, text: str) -> ParameterProblem | None:
    if parameter.kind == "bool":
        if _parse_boolean(text):
            return None
        return ParameterProblem(f"{parameter.name} must be on or off, not {text[:60]!r}")
    if parameter.kind == "enum":
        return _check_enum(parameter, text)
    return _check_number(parameter, text) if parameter.kind in ("integer", "real") else None


def _parse_boolean(text: str) -> str:
    """Return "on" or "off" for an unambiguous prefix of a boolean word, and "" for anything else."""
    meanings = {meaning for word, meaning in _BOOLEANS.items() if text and word.startswith(text.lower())}
    return meanings.pop() if len(meanings) == 1 else ""


def _check_enum(parameter: Parameter, text: str) -> ParameterProblem | None:
    # An enum that includes on and off also accepts their synonyms.
    accepted_words = set(parameter.values)
    if {"on", "off"} <= accepted_words:
        accepted_words.update(_BOOLEANS)
    if text.lower() in {word.lower() for word in accepted_words}:
        return None
    choices = ", ".join(choice or repr(choice) for choice in parameter.values)
    return ParameterProblem(
        f"{parameter.name} must be one of {choices}; not {text[:60]!r}", suggest_spelling(text, parameter.values)
    )


def _check_number(parameter: Parameter, text: str) -> ParameterProblem | None:
    number = _parse_number(parameter, text)
    if number is None:
        units = ", ".join(unit for unit in _units(parameter) if unit.isalpha())
        hint = f"units are {units}" if units else "this parameter takes no unit"
        return ParameterProblem(
            f"{parameter.name} must be {_KIND_DESCRIPTIONS[parameter.kind]}, not {text[:60]!r}", hint
        )
    if parameter.minimum <= number <= parameter.maximum:
        return None
    unit = f" {parameter.unit}" if parameter.unit else ""
    return ParameterProblem(
        f"{parameter.name} must be {parameter.minimum:.15g} to {parameter.maximum:.15g}{unit}, not {text[:60]!r}"
    )


def _units(parameter: Parameter) -> Mapping[str, float]:
    return next((units for units in (_BYTES_PER_UNIT, _SECONDS_PER_UNIT) if parameter.unit in units), {})


def numeric_value(name: str, value: Scalar, version: int) -> float | None:
    """Return a value as PostgreSQL reads it, in the parameter's own unit; None if it is not a number."""
    return _parse_number(catalogue(version)[name.lower()], str(value))


def _parse_number(parameter: Parameter, text: str) -> float | None:
    match = _NUMBER.fullmatch(text)
    units = _units(parameter)
    if not match or (match["unit"] and match["unit"] not in units):
        return None
    digits = match["number"]
    number: float
    try:
        if "x" in digits.lower():
            number = int(digits, 16)
        elif parameter.kind == "integer" and _OCTAL.fullmatch(digits):
            number = int(digits, 8)
        else:
            number = float(digits)
    except ValueError:
        return None
    if match["unit"]:
        number *= units[match["unit"]] / units[parameter.unit]
    return round(number) if parameter.kind == "integer" and math.isfinite(number) else number
