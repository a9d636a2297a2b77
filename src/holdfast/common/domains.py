"""Wildcard DNS names. As in a certificate, the star stands for exactly one label."""

from collections.abc import Collection


def is_wildcard(name: str) -> bool:
    """Return whether a name is a wildcard such as ``*.example.org``."""
    return name.startswith("*.")


def wildcard_of(name: str) -> str:
    """Return the wildcard that covers a name."""
    return f"*.{name.partition('.')[2]}"


def covers(names: Collection[str], name: str) -> bool:
    """Return whether ``names`` contains ``name`` or its wildcard."""
    return name in names or wildcard_of(name) in names


def requestable_names(names: Collection[str]) -> tuple[str, ...]:
    """Return names that a client can request: the exact ones first, then one example for each wildcard."""
    return tuple(name.replace("*", "any") for name in sorted(names, key=is_wildcard))
