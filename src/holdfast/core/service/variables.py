"""Compare environment files, so that a plan can name the variables that change without showing their values."""

import re
from collections.abc import Mapping

from holdfast.host.ledger import text_digest

# Matches one entry: NAME="value", a comment or a blank line. The value may span several lines.
_ENTRY = re.compile(r'(?:([\w.-]++)=("(?:[^"\\]|\\.)*+")|#[^\n]*+)?(?:\n|\Z)', re.DOTALL)
_FILE = re.compile(f"(?:{_ENTRY.pattern})*", re.DOTALL)


def variable_digests(text: str) -> dict[str, str]:
    """Return the SHA-256 of each variable's value, by name.

    The result is empty if any line has another format, because a piece of a secret could then be mistaken for a name.
    """
    entries = _ENTRY.findall(text) if _FILE.fullmatch(text) else []
    return {name: text_digest(value) for name, value in entries if name}


def describe_variable_changes(text: str, wanted: Mapping[str, str]) -> str:
    """Describe how the variables in a file's ``text`` must change, such as "adds A, changes B, removes C".

    ``wanted`` is the result of `variable_digests` for the new file. Returns "" if either file cannot be parsed.
    """
    if not wanted or not (actual := variable_digests(text)):
        return ""
    changes = []
    for name in sorted({*actual, *wanted}):
        if name not in actual:
            changes.append(f"adds {name}")
        elif name not in wanted:
            changes.append(f"removes {name}")
        elif actual[name] != wanted[name]:
            changes.append(f"changes {name}")
    return ", ".join(changes)
