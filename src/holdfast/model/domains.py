"""Wildcard names. As in a certificate, the star stands for exactly one label."""

from collections.abc import Collection


def is_wildcard(name: str) -> bool:
    """Tell whether a name is one like ``*.example.org``."""
    return name.startswith("*.")


def wildcard_of(name: str) -> str:
    """Return the wildcard that covers a name."""
    return f"*.{name.partition('.')[2]}"


def covers(names: Collection[str], name: str) -> bool:
    """Tell whether a name is among others, itself or by a wildcard."""
    return name in names or wildcard_of(name) in names


def visited(names: Collection[str]) -> tuple[str, ...]:
    """Return names that a client can ask for: the exact ones first, then one below each wildcard."""
    return tuple(name.replace("*", "any") for name in sorted(names, key=is_wildcard))
