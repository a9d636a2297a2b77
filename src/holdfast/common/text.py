"""Pure helpers that count, list and sanitize text for display."""

from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from typing import TypeVar
from unicodedata import category

T = TypeVar("T")


def clean(text: str) -> str:
    """Return text as one line without control characters, so that server output cannot control the terminal."""
    # The Unicode categories that begin with "C" hold the control characters and other unprintable characters.
    printable = "".join(" " if category(char).startswith("C") else char for char in text)
    return " ".join(printable.split())


def capitalize_first(text: str) -> str:
    """Capitalize the first letter and leave the rest unchanged."""
    return text[:1].upper() + text[1:]


def counted(number: int, noun: str) -> str:
    """Return a number with its noun: ``1 host``, ``3 hosts``, ``2 directories``."""
    return f"{number} {noun if number == 1 else plural(noun)}"


def plural(noun: str) -> str:
    """Return the plural of a regular English noun."""
    # Nouns such as "standby", "relay" and "key" keep their y.
    return f"{noun[:-1]}ies" if noun.endswith("y") and not noun.endswith(("by", "ay", "ey")) else f"{noun}s"


def format_list(names: Sequence[str], limit: int = 6) -> str:
    """Join names with commas. If there are more than ``limit``, the rest becomes ``and N more``."""
    if len(names) <= limit:
        return ", ".join(names)
    return f"{', '.join(names[: limit - 1])} and {len(names) - limit + 1} more"


def format_timestamp(timestamp: str) -> str:
    """Format an ISO timestamp in UTC, as in ``2026-11-21 05:11:02``. Invalid input is returned as one clean line."""
    try:
        return f"{datetime.fromisoformat(timestamp).astimezone(UTC):%Y-%m-%d %H:%M:%S}"
    except ValueError:
        return clean(timestamp)


def join_names(names: Sequence[str], conjunction: str = "and") -> str:
    """Join names as in a sentence: ``a, b and c``."""
    return f"{', '.join(names[:-1])} {conjunction} {names[-1]}" if len(names) > 1 else "".join(names)


def unique(items: Iterable[T]) -> tuple[T, ...]:
    """Remove duplicates, preserving the order."""
    return tuple(dict.fromkeys(items))


def wrap_into_rows(items: Iterable[T], width_of: Callable[[T], float], width: float, gap: float) -> list[list[T]]:
    """Wrap items into rows no wider than ``width``, ``gap`` apart. An item that is too wide gets its own row."""
    rows: list[list[T]] = []
    for item in items:
        if not rows or sum(width_of(placed) + gap for placed in rows[-1]) + width_of(item) > width:
            rows.append([])
        rows[-1].append(item)
    return rows


def format_hosts(names: Iterable[str], all_names: Iterable[str]) -> str:
    """Format a list of hosts. Returns ``all hosts`` if the list has every host and there are more than three."""
    hosts, all_hosts = sorted(set(names)), sorted(set(all_names))
    return "all hosts" if hosts == all_hosts and len(hosts) > 3 else format_list(hosts)
