"""Compare environment files, so that a plan can name the variables that change without showing their values."""

import re
from collections.abc import Mapping

from holdfast.host.ledger import text_digest

# An assignment as Holdfast writes it, a comment or a blank line. A quoted value may have several lines.
_ENTRY = re.compile(r'(?:([\w.-]++)=("(?:[^"\\]|\\.)*+")|#[^\n]*+)?(?:\n|\Z)', re.DOTALL)
_FILE = re.compile(f"(?:{_ENTRY.pattern})*", re.DOTALL)


def variable_digests(text: str) -> dict[str, str]:
    """Return the SHA-256 of each variable's value, by name.

    The result is empty if any line has another format, because a piece of a secret could then be mistaken for a name.
    """
    entries = _ENTRY.findall(text) if _FILE.fullmatch(text) else []
    return {name: text_digest(value) for name, value in entries if name}


def describe_variable_changes(text: str, wanted: Mapping[str, str]) -> str:
    """Compare a file's text with the wanted `variable_digests`: ``adds A, changes B``. Returns "" if unknown."""
    if not wanted or not (actual := variable_digests(text)):
        return ""
    verbs = dict.fromkeys(actual, "removes") | {name: "changes" if name in actual else "adds" for name in wanted}
    return ", ".join(f"{verbs[name]} {name}" for name in sorted(verbs) if actual.get(name) != wanted.get(name))
