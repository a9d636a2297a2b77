"""Compare Debian package versions (Debian Policy 5.6.12) without Debian's tools.

python-debian is under the GPL, which does not fit our licence. `dpkg --compare-versions` costs a process for each of
thousands of comparisons, and the operator's computer may not have dpkg.
"""

import re
import sys
from functools import cache

# The epoch, and the sort keys of the upstream version and of the Debian revision.
VersionKey = tuple[int, tuple[object, ...], tuple[object, ...]]
# The (text, number) pair that stands for the end of a string: no characters, and the number 0.
_END = ((0,), 0)


@cache
def version_sort_key(version: str) -> VersionKey:
    """Return a key that sorts versions in Debian's order."""
    # A version has the form [epoch:]upstream[-revision].
    epoch_text, rest = version.split(":", 1) if ":" in version else ("", version)
    epoch = int(epoch_text) if epoch_text.isdigit() else 0
    upstream, _, revision = rest.rpartition("-")
    if not upstream:
        upstream, revision = revision, ""
    return epoch, _part_sort_key(upstream), _part_sort_key(revision)


def _part_sort_key(part: str) -> tuple[object, ...]:
    """Return a sort key for an upstream version or a revision: a sequence of (text, number) pairs.

    Each text is a tuple of character weights. It ends with the weight 0, so that the end of a text sorts after "~"
    and before every other character. A missing number counts as 0.
    """
    pairs = [
        ((*map(_character_weight, text), 0), int(digits or 0))
        for text, digits in re.findall(r"([^0-9]*)([0-9]*)", part)
    ]
    # Trailing empty pairs must not affect the order.
    while len(pairs) > 1 and pairs[-1] == _END:
        pairs.pop()
    return (*pairs, _END)


def _character_weight(character: str) -> int:
    """Return a number that sorts "~" first, then the letters, and then all other characters."""
    if character == "~":
        return -1
    return ord(character) if character.isalpha() else ord(character) + sys.maxunicode + 1
