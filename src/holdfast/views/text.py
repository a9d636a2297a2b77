"""Counting, listing and cleaning text before a person sees it. Pure."""

from collections.abc import Callable, Iterable, Sequence
from typing import TypeVar
from unicodedata import category

T = TypeVar("T")


def clean(text: str) -> str:
    """Return a text as one line without control characters: a server's words must not steer a terminal."""
    printable = "".join(each if category(each)[0] != "C" else " " for each in text)
    return " ".join(printable.split())


def capital(text: str) -> str:
    """Return a text that begins with a capital, as a sentence does."""
    return text[:1].upper() + text[1:]


def counted(number: int, noun: str) -> str:
    """Return a number with its noun: ``1 host``, ``3 hosts``, ``2 directories``."""
    return f"{number} {noun if number == 1 else plural(noun)}"


def plural(noun: str) -> str:
    """Return the plural of a regular English noun."""
    return f"{noun[:-1]}ies" if noun.endswith("y") and not noun.endswith(("by", "ay", "ey")) else f"{noun}s"


def listed(names: Sequence[str], limit: int = 6) -> str:
    """Return names in a row, the tail counted when there are more than ``limit``."""
    if len(names) <= limit:
        return ", ".join(names)
    return f"{', '.join(names[: limit - 1])} and {len(names) - limit + 1} more"


def joined(names: Sequence[str], word: str = "and") -> str:
    """Return names as a sentence has them: ``a, b and c``."""
    return f" {word} ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))


def unique(things: Iterable[T]) -> tuple[T, ...]:
    """Return things in their order, each once."""
    return tuple(dict.fromkeys(things))


def in_rows(things: Iterable[T], width_of: Callable[[T], float], width: float, gap: float) -> list[list[T]]:
    """Return things in rows no wider than ``width``, with gaps between them; one that is wider stands alone."""
    rows: list[list[T]] = []
    for thing in things:
        if not rows or sum(width_of(each) + gap for each in rows[-1]) + width_of(thing) > width:
            rows.append([])
        rows[-1].append(thing)
    return rows


def hosts_in_words(names: Iterable[str], every: Iterable[str]) -> str:
    """Return hosts as a list; ``all hosts`` when they are all of more than three."""
    found, whole = sorted(set(names)), sorted(set(every))
    return "all hosts" if found == whole and len(found) > 3 else listed(found)
