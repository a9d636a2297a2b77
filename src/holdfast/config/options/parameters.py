"""Helpers to validate the engine parameters in a cluster file: errors, spelling hints and risky values."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from difflib import get_close_matches

from holdfast.common.finding import Finding
from holdfast.config.spec import Layer

Scalar = bool | int | float | str


@dataclass(frozen=True, slots=True)
class ParameterProblem:
    """An error in a parameter, and what to write instead. ``on_key`` is true if the parameter's name is wrong."""

    message: str
    hint: str = ""
    on_key: bool = False


def suggest_spelling(text: str, candidates: Iterable[str]) -> str:
    """Return a "did you mean" hint with the closest candidate, or "" if none is close."""
    by_lower_case = {word.lower(): word for word in candidates}
    matches = get_close_matches(text.lower(), by_lower_case, n=1, cutoff=0.6)
    return f"did you mean {by_lower_case[matches[0]]!r}?" if matches else ""


@dataclass(frozen=True, slots=True)
class Risk:
    """Parameter values that are valid but harmful.

    ``name_pattern`` matches the names of the parameters, and ``applies`` returns whether a value is harmful. ``harm``
    is the message of the resulting finding.
    """

    name_pattern: str
    applies: Callable[[str], bool]
    harm: str
    remedy: str = "remove it"


def one_of(*values: str) -> Callable[[str], bool]:
    """Return a predicate that matches these values."""
    return lambda value: value in values


def other_than(*values: str) -> Callable[[str], bool]:
    """Return a predicate that matches all values but these."""
    return lambda value: value not in values


def below(limit: float) -> Callable[[str], bool]:
    """Return a predicate for positive numbers under a limit. It excludes 0 and -1, which switch a parameter off."""
    return lambda value: 0 < float(value) < limit


def above(limit: float) -> Callable[[str], bool]:
    """Return a predicate for numbers over a limit."""
    return lambda value: float(value) > limit


def outside(minimum: float, maximum: float) -> Callable[[str], bool]:
    """Return a predicate for numbers outside a range."""
    return lambda value: not minimum <= float(value) <= maximum


def find_risky_parameters(layer: Layer, values: Mapping[str, str], risks: tuple[Risk, ...]) -> Iterator[Finding]:
    """Yield a finding for each harmful parameter.

    The ``values`` must be valid, in lower case, and converted to each parameter's own unit.
    """
    for name, value in values.items():
        for risk in risks:
            if re.fullmatch(risk.name_pattern, name) and risk.applies(value):
                yield Finding(risk.harm, f"layers.{layer.name}.parameters.{name}", risk.remedy)
