"""Answers that are picked from a menu, by number or by a name that the menu shows. There are no hidden synonyms."""

import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Any, NamedTuple, Self

from holdfast.design.planning.units import NEGATION, plain
from holdfast.model.fields import WordError, shown

# Choice → its description. A choice is named by its `str`, and by the examples that follow a colon.
Menu = Mapping[Any, str]
# The choices that a choice narrows down: "part-time admin" is not ambiguous.
_NARROWS: dict[str, tuple[str, ...]] = dict.fromkeys(("part-time", "on call"), ("developer", "administrator"))
_NARROWS |= {"site": ("records",), "old PHP": ("PHP",), "container": ("Python", "Node.js", "Rails", "Java", "binary")}
_NARROWS |= dict.fromkeys(("Hetzner", "DigitalOcean", "hyperscaler"), ("rented",))
_NARROWS |= {"VPS": ("rented", "Hetzner"), "standby": ("backups",)}
_NARROWS |= {"WooCommerce": ("WordPress",), "PHP shop": ("PHP",), "shop": ("site",), "association": ("site",)}
_FILLER = r"(\b(an?|our|my|the|with|on|at|in|it|and|we('d|'ll)?|they|them|are|(web ?)?sites?|apps?|servers?)\b|\W)*"


class Choice(StrEnum):
    """Choices whose members carry their description."""

    description: str

    def __new__(cls, name: str, description: str = "") -> Self:
        """Make a member that equals its name."""
        member = str.__new__(cls, name)
        member._value_, member.description = name, description
        return member

    @classmethod
    def menu(cls) -> Menu:
        """Return all of them as a menu."""
        return {each: each.description for each in cls}


class Pick(NamedTuple):
    """A choice, the name by which it was picked, how many of it, and the other words."""

    choice: Any
    name: str
    times: int
    rest: str


def menu_lines(menu: Menu) -> list[str]:
    """Return a menu as people see it."""
    width = max((len(str(each)) for each in menu), default=0)
    return [f"{at:2} {each!s:{width}}  {menu[each].lstrip(': ')}".rstrip() for at, each in enumerate(menu, start=1)]


def picks(text: str, menu: Menu, other: Choice | None = None) -> list[Pick]:
    """Return the picks in "2, 5" or "12 wordpress and node". Raises WordError."""
    parts = re.split(r"[,;+&]|\b(?:and|plus)\b|(?<=[0-9]) (?=[0-9 ]+$)", text)
    return [pick(part, menu, other) for part in [each.strip() for each in parts if each.strip()] or [text]]


def pick(text: str, menu: Menu, other: Choice | None = None) -> Pick:
    """Return the choice that a text names, else ``other``. Raises WordError if it names several, or negates."""
    words, times = re.sub(r"^(.+) [x×] ?([0-9]+)$", r"\2 \1", re.sub("^(an?|our|my|the) ", "", text)), 1
    if counted := re.fullmatch(r"([1-9][0-9]{0,2})(?: ?[x×] ?| )(?!year)(.+)", words):
        words, times = counted[2], int(counted[1])
    words = {str(at): str(each).lower() for at, each in enumerate(menu, start=1)}.get(words, words)
    names, rest = named(words, menu)
    chosen = [each for each in names if not any(str(each) in _NARROWS.get(str(it), ()) for it in names)]
    if len(chosen) == 1 and not re.search(NEGATION, rest):
        name, wider = names[chosen[0]], [names[each] for each in names if each not in chosen]
        rest = " ".join(wider if re.fullmatch(_FILLER, rest) else [*wider, rest])
        is_version = re.fullmatch("[0-9.]+", rest)
        return Pick(chosen[0], name, times, f"{name} {rest}" if is_version else rest)
    if other and not names and re.search("[a-z]", words):
        return Pick(other, "", 1, text)
    hint = "\n  ".join(("give a number or a name, and put any remark in brackets:", *menu_lines(menu)))
    fault = f"names several choices ({', '.join(map(str, chosen))})" if chosen[1:] else "is not one of the choices"
    raise WordError(f"{shown(text)} {fault}", hint)


def named(text: str, menu: Menu) -> tuple[dict[Any, str], str]:
    """Return the choices in a text, each with its longest name there, and the rest, with … for each name."""
    names = {name: it for it in menu for name in (str(it), *menu[it].partition(": ")[2].split(", ")) if name}
    found: dict[Any, str] = {}
    for name in sorted((each for each in names if each[:2].lower() in text), key=len, reverse=True):
        words = "[ _-]".join(map(re.escape, re.split("[ -]", plain(name))))
        text, count = re.subn(rf"(?<![\w-]){words}('?s|\.[0-9])?(?![\w-])", " … ", text)
        if count:
            found.setdefault(names[name], name)
    return found, " ".join(text.split()).strip(" ,;/…")
