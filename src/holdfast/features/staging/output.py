"""Format the file changes on an application's staging copy, which can be promoted (copied) to production."""

import re
from collections import Counter
from collections.abc import Sequence

from holdfast.common.grouping import group_by_key
from holdfast.features.staging.promotion import Change

# The changes in a plugin, a theme or a folder of WordPress itself are summarized in one line. Any other file is
# listed on its own, so that the operator notices a file that should not be there.
_SUMMARIZED_FOLDER = re.compile(
    r"(.*/)?(wp-content/(plugins|themes)/[^/]+|wp-content/languages|wp-admin|wp-includes|vendor/[^/]+)/"
)


def change_lines(changes: Sequence[Change]) -> list[str]:
    """Return a line for each changed file, or group of files, that can be promoted from staging to production.

    Further lines name the changes that cannot be promoted, each with the reason.
    """
    kinds_by_group = group_by_key(
        (_group_name(change.name), change.kind) for change in changes if not change.exclusion_reason
    )
    lines = []
    for name, kinds in kinds_by_group.items():
        is_folder = name.endswith("/")
        lines.append(f"{name}  {_format_counts(kinds) if is_folder else kinds[0]}")
    names_by_group_and_reason = group_by_key(
        ((_group_name(change.name), change.exclusion_reason), change.name)
        for change in changes
        if change.exclusion_reason
    )
    for (_, reason), (first_name, *other_names) in names_by_group_and_reason.items():
        suffix = f" and {len(other_names)} more" if other_names else ""
        lines.append(f"left out: {first_name!a}{suffix}: {reason}")
    return lines


def _group_name(name: str) -> str:
    """Return the summarized folder that contains the file ``name``, or else ``name`` itself."""
    match = _SUMMARIZED_FOLDER.match(name)
    return match[0] if match else name


def _format_counts(kinds: Sequence[str]) -> str:
    return ", ".join(f"{count} {kind}" for kind, count in sorted(Counter(kinds).items()))
