"""Checks a user's PostgreSQL parameters: name, type, range, and whether a change needs a restart.

``parameter_catalogue.txt`` is PostgreSQL 17's own, made by ``scripts/postgres-parameters``. Values: `defaults.py`.
"""

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache

from holdfast.model.parameters import Scalar, Wrong, meant
from holdfast.model.templates import table

# As postgresql.conf takes names; one with a dot belongs to an extension, and only that knows more of it.
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)?")
_NUMBER = re.compile(
    r"[ \t]*(?P<number>[-+]?(?:0[xX][0-9a-fA-F]+|(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]+)?))"
    r"[ \t]*(?P<unit>[A-Za-z]*)[ \t]*"
)
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_OCTAL = re.compile(r"[-+]?0[0-9]+")
# How much of a setting's own unit one of each is.
_BYTES = {"B": 1, "kB": 1024, "8kB": 8192, "MB": 1024**2, "GB": 1024**3, "TB": 1024**4}
_SECONDS = {"us": 1e-6, "ms": 1e-3, "s": 1, "min": 60, "h": 3600, "d": 86400}
# Any beginning will do that only one of them has.
_BOOLEANS = {"true": "on", "yes": "on", "on": "on", "1": "on", "false": "off", "no": "off", "off": "off", "0": "off"}
_KINDS = {"string": "text in quotes", "integer": "a whole number", "real": "a number"}
# Patroni drops what is less, and goes on with a value of its own.
_LEAST = {
    "max_connections": 25,
    "max_locks_per_transaction": 32,
    "max_replication_slots": 4,
    "max_wal_senders": 3,
    "max_worker_processes": 2,
    "wal_keep_size": 16,
}


@dataclass(frozen=True, slots=True)
class Parameter:
    """One entry of the catalogue; ``unit`` is that of ``least`` and ``most``, and of a number without one."""

    name: str
    kind: str
    context: str
    values: tuple[str, ...] = ()
    least: float = 0
    most: float = 0
    unit: str = ""


@cache
def catalogue() -> Mapping[str, Parameter]:
    """Return every parameter of PostgreSQL itself by its name in small letters."""
    found = (_entry(*line.split(" ", 3)) for line in table(__package__, "parameter_catalogue"))
    return {each.name.lower(): each for each in found}


def _entry(name: str, kind: str, context: str, rest: str = "") -> Parameter:
    if kind == "enum":
        return Parameter(name, kind, context, tuple(rest.split(",")))
    if kind not in ("integer", "real"):
        return Parameter(name, kind, context)
    least, most, unit = (*rest.split(), "")[:3]
    return Parameter(name, kind, context, (), max(float(least), _LEAST.get(name, float(least))), float(most), unit)


def needs_restart(name: str) -> bool:
    """Tell whether a change of a parameter comes into force with a restart only."""
    found = catalogue().get(name.lower())
    return found is not None and found.context == "postmaster"


def text_of(name: str, value: Scalar) -> str:
    """Return a value as PostgreSQL and Patroni both read it."""
    text = ("on" if value else "off") if isinstance(value, bool) else str(value)
    found = catalogue().get(name.lower())
    return _boolean(text) or text if found and found.kind == "bool" else text


def fault_of(name: str, value: Scalar) -> Wrong | None:
    """Return what PostgreSQL would refuse, or Patroni drop, in one parameter; None when it is right."""
    if not _NAME.fullmatch(name):
        hint = "a name has letters, digits and _; one dot after the name of an extension"
        return Wrong(f"{name[:60]!r} is no name of a PostgreSQL parameter", hint, on_key=True)
    text = text_of(name, value)
    if _CONTROL.search(text):
        return Wrong(f"{name} must be one line of text")
    known = catalogue().get(name.lower())
    if known is None:
        return None if "." in name else _unknown(name)
    if known.context == "internal":
        return Wrong(f"{known.name} cannot be set: PostgreSQL only shows it", "remove it", on_key=True)
    if isinstance(value, bool) and known.kind in _KINDS:
        return Wrong(f"{known.name} must be {_KINDS[known.kind]}, not {str(value).lower()}")
    return _fault_of_value(known, text)


def _unknown(name: str) -> Wrong:
    hint = meant(name, (each.name for each in catalogue().values()))
    extension = "one of an extension is written extension.name"
    return Wrong(f"PostgreSQL 17 has no parameter {name!r}", hint or extension, on_key=True)


def _fault_of_value(known: Parameter, text: str) -> Wrong | None:
    if known.kind == "bool":
        return None if _boolean(text) else Wrong(f"{known.name} must be on or off, not {text[:60]!r}")
    if known.kind == "enum":
        return _fault_of_choice(known, text)
    return _fault_of_number(known, text) if known.kind in ("integer", "real") else None


def _boolean(text: str) -> str:
    """Return on or off for the beginning of a word that means it, "" for anything else."""
    meant = {each for word, each in _BOOLEANS.items() if text and word.startswith(text.lower())}
    return meant.pop() if len(meant) == 1 else ""


def _fault_of_choice(known: Parameter, text: str) -> Wrong | None:
    # One that can be on and off takes the other words for these, too.
    taken = {*known.values, *(_BOOLEANS if {"on", "off"} <= set(known.values) else ())}
    if text.lower() in {word.lower() for word in taken}:
        return None
    words = ", ".join(each or repr(each) for each in known.values)
    return Wrong(f"{known.name} must be {words}; not {text[:60]!r}", meant(text, known.values))


def _fault_of_number(known: Parameter, text: str) -> Wrong | None:
    number = _amount(known, text)
    if number is None:
        units = ", ".join(unit for unit in _units(known) if unit.isalpha())
        hint = f"units are {units}" if units else "it has no unit"
        return Wrong(f"{known.name} must be {_KINDS[known.kind]}, not {text[:60]!r}", hint)
    if known.least <= number <= known.most:
        return None
    unit = f" {known.unit}" if known.unit else ""
    return Wrong(f"{known.name} must be {known.least:.15g} to {known.most:.15g}{unit}, not {text[:60]!r}")


def _units(known: Parameter) -> Mapping[str, float]:
    return next((units for units in (_BYTES, _SECONDS) if known.unit in units), {})


def amount(name: str, value: Scalar) -> float | None:
    """Return a number in the parameter's own unit, as PostgreSQL reads it; None when it is none."""
    return _amount(catalogue()[name.lower()], str(value))


def _amount(known: Parameter, text: str) -> float | None:
    found = _NUMBER.fullmatch(text)
    units = _units(known)
    if not found or (found["unit"] and found["unit"] not in units):
        return None
    digits = found["number"]
    base = 16 if "x" in digits.lower() else 8 if known.kind == "integer" and _OCTAL.fullmatch(digits) else 0
    try:
        number = int(digits, base) if base else float(digits)
    except ValueError:
        return None
    if found["unit"]:
        number *= units[found["unit"]] / units[known.unit]
    return round(number) if known.kind == "integer" and math.isfinite(number) else number
