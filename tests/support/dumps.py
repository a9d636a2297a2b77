"""Cutting dumps short."""

import re

from holdfast.core.contract.hooks.dumps import DumpError, Dumps
from tests.support.effort import sample


def accepted_cuts(dumps: Dumps, dump: bytes) -> list[int]:
    """Cut a complete dump after each line and statement before its end marker, or an archive after each byte.

    Returns the lengths that are taken for a complete dump.
    """
    assert dumps.read([dump]).rows
    if dump.startswith(b"PGDMP"):
        lengths = list(range(len(dump)))
    else:
        marker = max(map(dump.rfind, (b"-- Dump completed", b" dump complete\n", b"=@OLD_", b"-- 20")))
        lengths = [boundary.end() for boundary in re.finditer(rb"[;\n]", dump[:marker])]
    assert lengths
    return [length for length in sample(lengths) if is_accepted(dumps, dump[:length])]


def is_accepted(dumps: Dumps, dump: bytes) -> bool:
    try:
        dumps.read([dump])
    except DumpError:
        return False
    return True
