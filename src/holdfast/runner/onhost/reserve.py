"""The disk reserve: a file that is removed when the disk is too full for an apply."""

import shutil

from holdfast.host import files, ledger
from holdfast.runner.onhost.protocol import say

# Enough free space for the files that an apply itself writes.
ROOM_BYTES = 32 * 2**20


def make_room() -> None:
    """Release the reserve when the disk is too full for our own files."""
    reserve = ledger.LEDGER.with_name("reserve")
    if reserve.exists() and shutil.disk_usage(reserve.parent).free < ROOM_BYTES:
        files.remove(reserve)
        say(event="note", text="the disk is full: its reserve is released, now remove something")
