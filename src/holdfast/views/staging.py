"""What has changed on a staging copy, for people."""

import re
from collections import Counter
from collections.abc import Sequence

from holdfast.model.grouping import grouped
from holdfast.moving.promotion import Change

# A plugin, a theme or a folder of WordPress itself is one line. Every other file is named: it may not belong there.
_GROUP = re.compile(
    r"(.*/)?(wp-content/(plugins|themes)/[^/]+|wp-content/languages|wp-admin|wp-includes|vendor/[^/]+)/"
)


def change_lines(changes: Sequence[Change]) -> list[str]:
    """Return a line for each plugin or file that can be promoted, then one for each that is left out."""
    taken = grouped((_group(each.name), each.kind) for each in changes if not each.left_out)
    lines = [f"{name}  {_counted(kinds) if name.endswith('/') else kinds[0]}" for name, kinds in taken.items()]
    left = grouped(((_group(each.name), each.left_out), each.name) for each in changes if each.left_out)
    for (_, why), (first, *others) in left.items():
        lines.append(f"left out: {first!a}{f' and {len(others)} more' if others else ''}: {why}")
    return lines


def _group(name: str) -> str:
    found = _GROUP.match(name)
    return found[0] if found else name


def _counted(kinds: Sequence[str]) -> str:
    return ", ".join(f"{count} {kind}" for kind, count in sorted(Counter(kinds).items()))
