"""Versions of Debian packages in their order (Debian Policy 5.6.12), without Debian's tools.

python-debian is under the GPL, which does not fit our licence. `dpkg --compare-versions` costs a process for each of
thousands of comparisons, and the operator's computer need not have it.
"""

import re
from functools import cache

Order = tuple[int, tuple[object, ...], tuple[object, ...]]
_END = ((0,), 0)


@cache
def order_of(version: str) -> Order:
    """Return a value by which versions can be compared."""
    epoch, colon, rest = version.partition(":")
    upstream, _, revision = (rest if colon else epoch).rpartition("-")
    if not upstream:
        upstream, revision = revision, ""
    return int(epoch) if colon and epoch.isdigit() else 0, _part(upstream), _part(revision)


def _part(text: str) -> tuple[object, ...]:
    """Return texts and numbers in turn. What is missing counts as 0, and only ~ comes before the end."""
    pieces = [
        ((*map(_sign, letters), 0), int(digits or 0)) for letters, digits in re.findall(r"([^0-9]*)([0-9]*)", text)
    ]
    while pieces and pieces[-1] == _END:
        pieces.pop()
    return (*pieces, _END)


def _sign(letter: str) -> int:
    if letter == "~":
        return -1
    return ord(letter) if letter.isalpha() else ord(letter) + 0x110000
