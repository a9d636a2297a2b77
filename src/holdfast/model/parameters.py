"""Parameters of an engine as a person writes them: what is wrong with one, and what was probably meant."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from difflib import get_close_matches

from holdfast.model.spec import Finding, Layer

Scalar = bool | int | float | str


@dataclass(frozen=True, slots=True)
class Wrong:
    """What is wrong with a parameter, and what to write instead; ``on_key``: its name is."""

    message: str
    hint: str = ""
    on_key: bool = False


def meant(text: str, words: Iterable[str]) -> str:
    """Return, as a hint, the word that was probably meant; "" when none is near."""
    known = {word.lower(): word for word in words}
    near = get_close_matches(text.lower(), known, n=1, cutoff=0.6)
    return f"did you mean {known[near[0]]!r}?" if near else ""


@dataclass(frozen=True, slots=True)
class Risk:
    """Values that an engine takes, and that do harm. ``names``: a pattern; ``applies``: asked with the value."""

    names: str
    applies: Callable[[str], bool]
    harm: str
    remedy: str = "remove it"


def one_of(*values: str) -> Callable[[str], bool]:
    """Return the test for these values."""
    return lambda value: value in values


def other_than(*values: str) -> Callable[[str], bool]:
    """Return the test for all values but these."""
    return lambda value: value not in values


def below(limit: float) -> Callable[[str], bool]:
    """Return the test for positive numbers under a limit; 0 and -1 switch a parameter off."""
    return lambda value: 0 < float(value) < limit


def above(limit: float) -> Callable[[str], bool]:
    """Return the test for numbers over a limit."""
    return lambda value: float(value) > limit


def outside(least: float, most: float) -> Callable[[str], bool]:
    """Return the test for numbers that are not in a range."""
    return lambda value: not least <= float(value) <= most


def risky(layer: Layer, values: Mapping[str, str], risks: tuple[Risk, ...]) -> Iterator[Finding]:
    """Yield the harmful ones of valid parameters. ``values``: in lower case, numbers in the parameter's own unit."""
    for name, value in values.items():
        for risk in risks:
            if re.fullmatch(risk.names, name) and risk.applies(value):
                yield Finding(risk.harm, f"layers.{layer.name}.parameters.{name}", risk.remedy)
