"""Parse answers that are picked from a menu, either by their number or by a name that the menu shows."""

import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Any, NamedTuple, Self

from holdfast.config.fields import FieldError, quote_input
from holdfast.features.init.planning.units import NEGATION, normalize_answer

# Maps each choice to its description. The user selects a choice by one of its names. The names of a choice are
# `str(choice)` and the comma-separated examples that follow a colon in its description.
Menu = Mapping[Any, str]
# Maps a choice to the broader choices that it overrides, if an answer names both. For example, "part-time admin"
# selects "part-time", although "admin" is a name of the choice "administrator".
_OVERRIDES: dict[str, tuple[str, ...]] = {
    **dict.fromkeys(("part-time", "on call"), ("developer", "administrator")),
    **dict.fromkeys(("Hetzner", "DigitalOcean", "hyperscaler"), ("rented",)),
    **dict.fromkeys(("shop", "association"), ("site",)),
    **dict.fromkeys(("old PHP", "PHP shop"), ("PHP",)),
    "site": ("records",),
    "container": ("Python", "Node.js", "Rails", "Java", "binary"),
    "VPS": ("rented", "Hetzner"),
    "standby": ("backups",),
    "WooCommerce": ("WordPress",),
}
# Filler words, which are ignored when they accompany the name of a choice.
_FILLER = r"(\b(an?|our|my|the|with|on|at|in|it|and|we('d|'ll)?|they|them|are|(web ?)?sites?|apps?|servers?)\b|\W)*"


class Choice(StrEnum):
    """An enumeration whose members each carry a description."""

    description: str

    def __new__(cls, name: str, description: str = "") -> Self:
        """Create a member whose value is ``name``."""
        member = str.__new__(cls, name)
        member._value_, member.description = name, description
        return member

    @classmethod
    def menu(cls) -> Menu:
        """Return all members as a menu."""
        return {member: member.description for member in cls}


class Pick(NamedTuple):
    """A choice that an answer selects.

    - ``name``: the name by which the answer refers to the choice.
    - ``quantity``: the count given with the name, such as 12 in "12 wordpress"; 1 by default.
    - ``rest``: the remaining text of the answer.
    """

    choice: Any
    name: str
    quantity: int
    rest: str


def format_menu(menu: Menu) -> list[str]:
    """Return the numbered lines that display a menu."""
    width = max((len(str(choice)) for choice in menu), default=0)
    return [
        f"{number:2} {choice!s:{width}}  {menu[choice].lstrip(': ')}".rstrip()
        for number, choice in enumerate(menu, start=1)
    ]


def parse_picks(text: str, menu: Menu, fallback: Choice | None = None) -> list[Pick]:
    """Parse a list of choices, such as "2, 5" or "12 wordpress and node". Raises FieldError."""
    # A space separates choices only in a list of menu numbers, such as "2 5".
    parts = re.split(r"[,;+&]|\b(?:and|plus)\b|(?<=[0-9]) (?=[0-9 ]+$)", text)
    phrases = [part.strip() for part in parts if part.strip()]
    return [parse_pick(phrase, menu, fallback) for phrase in phrases or [text]]


def parse_pick(text: str, menu: Menu, fallback: Choice | None = None) -> Pick:
    """Return the choice that ``text`` names, or ``fallback`` if it names none.

    Raises FieldError if the text is ambiguous or contains a negation, or if there is no choice to return.
    """
    phrase = re.sub("^(an?|our|my|the) ", "", text)
    quantity = 1
    # Turn "moodle x 2" into "2 moodle", and split off the count. The number in "10 year old php" is not a count.
    phrase = re.sub(r"^(.+) [x×] ?([0-9]+)$", r"\2 \1", phrase)
    if count_match := re.fullmatch(r"([1-9][0-9]{0,2})(?: ?[x×] ?| )(?!year)(.+)", phrase):
        phrase, quantity = count_match[2], int(count_match[1])
    name_by_number = {str(number): str(choice).lower() for number, choice in enumerate(menu, start=1)}
    phrase = name_by_number.get(phrase, phrase)
    matches, rest = find_choices(phrase, menu)
    overridden = {name for choice in matches for name in _OVERRIDES.get(str(choice), ())}
    choices = [choice for choice in matches if str(choice) not in overridden]
    if len(choices) == 1 and not re.search(NEGATION, rest):
        name = matches[choices[0]]
        unused_words = [matches[choice] for choice in matches if choice not in choices]
        if not re.fullmatch(_FILLER, rest):
            unused_words.append(rest)
        rest = " ".join(unused_words)
        # A bare version number would mean nothing to the user, so it is reported with the name: "PHP 8".
        is_version = re.fullmatch("[0-9.]+", rest)
        return Pick(choices[0], name, quantity, f"{name} {rest}" if is_version else rest)
    if fallback and not matches and re.search("[a-z]", phrase):
        return Pick(fallback, name="", quantity=1, rest=text)
    hint = "\n  ".join(("give a number or a name, and put any remark in brackets:", *format_menu(menu)))
    problem = "is not one of the choices"
    if len(choices) > 1:
        problem = f"names several choices ({', '.join(map(str, choices))})"
    raise FieldError(f"{quote_input(text)} {problem}", hint)


def find_choices(text: str, menu: Menu) -> tuple[dict[Any, str], str]:
    """Return the choices that ``text`` names, each with its longest matching name, and the rest of the text.

    In the rest of the text, "…" stands for each name that was removed.
    """
    choice_by_name = {
        name: choice
        for choice in menu
        for name in (str(choice), *menu[choice].partition(": ")[2].split(", "))
        if name
    }
    matches: dict[Any, str] = {}
    # To avoid compiling a pattern for every name, skip the names whose first two letters are not in the text.
    candidates = [name for name in choice_by_name if name[:2].lower() in text]
    for name in sorted(candidates, key=len, reverse=True):
        pattern = "[ _-]".join(map(re.escape, re.split("[ -]", normalize_answer(name))))
        text, count = re.subn(rf"(?<![\w-]){pattern}('?s|\.[0-9])?(?![\w-])", " … ", text)
        if count:
            matches.setdefault(choice_by_name[name], name)
    return matches, " ".join(text.split()).strip(" ,;/…")
