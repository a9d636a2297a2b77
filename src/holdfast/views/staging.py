"""Format the changes made on a staging copy."""

import re
from collections import Counter
from collections.abc import Sequence

from holdfast.model.grouping import group_by_key
from holdfast.moving.promotion import Change

# A plugin, theme or WordPress core folder gets one line. Other files are listed singly: they may not belong there.
_GROUP = re.compile(
    r"(.*/)?(wp-content/(plugins|themes)/[^/]+|wp-content/languages|wp-admin|wp-includes|vendor/[^/]+)/"
)


def change_lines(changes: Sequence[Change]) -> list[str]:
    """Return a line for each plugin or file that can be promoted, then one for each that is left out."""
    promotable = group_by_key((_group_name(change.name), change.kind) for change in changes if not change.left_out)
    lines = [
        f"{name}  {_format_counts(kinds) if name.endswith('/') else kinds[0]}" for name, kinds in promotable.items()
    ]
    left_out = group_by_key(
        ((_group_name(change.name), change.left_out), change.name) for change in changes if change.left_out
    )
    for (_, reason), (first, *others) in left_out.items():
        more = f" and {len(others)} more" if others else ""
        lines.append(f"left out: {first!a}{more}: {reason}")
    return lines


def _group_name(name: str) -> str:
    match = _GROUP.match(name)
    return match[0] if match else name


def _format_counts(kinds: Sequence[str]) -> str:
    return ", ".join(f"{count} {kind}" for kind, count in sorted(Counter(kinds).items()))
