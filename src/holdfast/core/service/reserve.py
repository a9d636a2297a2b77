"""The disk reserve: a file that only occupies space, and is removed when the disk is too full for an apply."""

import shutil

from holdfast.core.service.protocol import emit_event
from holdfast.host import files, ledger

# Enough free space for the files that an apply itself writes.
MIN_FREE_BYTES = 32 * 2**20


def release_reserve_if_full() -> None:
    """Delete the reserve if the disk is too full for our own files."""
    reserve = ledger.LEDGER.with_name("reserve")
    if reserve.exists() and shutil.disk_usage(reserve.parent).free < MIN_FREE_BYTES:
        files.remove(reserve)
        emit_event(event="note", text="the disk is full, so Holdfast deleted its reserve file; free some space now")
