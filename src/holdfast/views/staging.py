"""Format the changes made on a staging copy."""

import re
from collections import Counter
from collections.abc import Sequence

from holdfast.model.grouping import group_by_key
from holdfast.moving.promotion import Change

# The changes in a plugin, a theme or a folder of WordPress itself are summarized in one line. Any other file is
# listed on its own, so that the operator notices a file that should not be there.
_GROUP = re.compile(
    r"(.*/)?(wp-content/(plugins|themes)/[^/]+|wp-content/languages|wp-admin|wp-includes|vendor/[^/]+)/"
)


def change_lines(changes: Sequence[Change]) -> list[str]:
    """Return a line for each changed file, or group of files, that can be promoted from staging to production.

    Further lines name the changes that cannot be promoted, each with the reason.
    """
    kinds_by_group = group_by_key(
        (_group_name(change.name), change.kind) for change in changes if not change.exclusion_reason
    )
    lines = [
        f"{name}  {_format_counts(kinds) if name.endswith('/') else kinds[0]}"
        for name, kinds in kinds_by_group.items()
    ]
    excluded_names = group_by_key(
        ((_group_name(change.name), change.exclusion_reason), change.name)
        for change in changes
        if change.exclusion_reason
    )
    for (_, reason), (first_name, *other_names) in excluded_names.items():
        suffix = f" and {len(other_names)} more" if other_names else ""
        lines.append(f"left out: {first_name!a}{suffix}: {reason}")
    return lines


def _group_name(name: str) -> str:
    match = _GROUP.match(name)
    return match[0] if match else name


def _format_counts(kinds: Sequence[str]) -> str:
    return ", ".join(f"{count} {kind}" for kind, count in sorted(Counter(kinds).items()))
