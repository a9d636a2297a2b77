"""Answers that are picked from a menu, by number or by a name that the menu shows. There are no hidden synonyms."""

import re
from collections.abc import Iterator, Mapping
from enum import StrEnum
from typing import Any, NamedTuple, Self

from holdfast.design.planning.units import NEGATION
from holdfast.model.fields import WordError, shown

# Choice → its description. A choice is named by its `str`, and by the examples that follow a colon.
Menu = Mapping[Any, str]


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
    """A choice, the name by which it was picked, how many of it, and the words after that name."""

    choice: Any
    name: str
    times: int
    rest: str


def menu_lines(menu: Menu) -> list[str]:
    """Return a menu as people see it."""
    width = max((len(str(each)) for each in menu), default=0)
    return [f"{at:2} {each!s:{width}}  {menu[each].lstrip(': ')}".rstrip() for at, each in enumerate(menu, start=1)]


def picks(text: str, menu: Menu) -> list[Pick]:
    """Return the picks in "2, 5" or "12 wordpress and node". Raises WordError."""
    parts = re.split(r"[,;+&]| and |(?<=[0-9]) (?=[0-9 ]+$)", text)
    return [pick(part, menu) for part in [each.strip() for each in parts if each.strip()] or [text]]


def pick(text: str, menu: Menu) -> Pick:
    """Return the choice with which a text begins. Raises WordError if there is none, or the rest contradicts it."""
    words, times = re.sub(r"^(.+) [x×] ?([0-9]+)$", r"\2 \1", re.sub("^(an?|our|my|the) ", "", text)), 1
    if counted := re.fullmatch(r"([1-9][0-9]*)(?: ?[x×] ?| )(.+)", words):
        words, times = counted[2], int(counted[1])
    words = {str(at): str(each).lower() for at, each in enumerate(menu, start=1)}.get(words, words)
    for found, name, choice in sorted(_named(words, menu), key=lambda each: (each[0].start(), -len(each[1])))[:1]:
        rest = words[found.end() :].strip(" ,;/")
        if not (found.start() or re.search(NEGATION, rest) or any(it != choice for *_, it in _named(rest, menu))):
            return Pick(choice, name, times, "" if re.fullmatch("(web ?)?sites?|apps?|servers", rest) else rest)
    hint = "\n  ".join(("give a number or a name, and put any remark in brackets:", *menu_lines(menu)))
    raise WordError(f"{shown(text)} is not one of the choices", hint)


def _named(text: str, menu: Menu) -> Iterator[tuple[re.Match[str], str, Any]]:
    for choice, description in menu.items():
        for name in filter(None, (str(choice), *description.partition(": ")[2].split(", "))):
            words = "[ _-]".join(map(re.escape, re.split("[ -]", name.lower())))
            if found := re.search(rf"(?<!\w){words}(s|\.[0-9])?(?![\w-])", text):
                yield found, name, choice
