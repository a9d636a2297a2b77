"""The ledger of a server: what there is ours, and what is owed."""

import hashlib
import json
import shutil
from pathlib import Path

from holdfast.host.files import digest_of, hard_link, remove, replace
from holdfast.runner.onhost.basics import Data, say

LEDGER = Path("/var/lib/holdfast/ledger.json")
# Beside it: what stood there before it was written last.
BEFORE = "ledger-before.json"
# Room that is kept for a day when the disk is full; what an apply writes itself fits into so much.
RESERVE, ROOM_BYTES = "reserve", 32 * 2**20
# The names of our units, one a line, for shell scripts that have to know them (`/usr/sbin/policy-rc.d`).
UNITS = "units"


def read_ledger() -> Data:
    """Return the ledger; an empty one on a machine that Holdfast never touched.

    One that is damaged is brought back as it was before it was written last: all that it knows less is drift.
    """
    try:
        found: Data = json.loads(LEDGER.read_text())
    except FileNotFoundError:
        found = {}
    except ValueError:
        before = LEDGER.with_name(BEFORE).read_bytes()
        found = json.loads(before)
        replace(LEDGER, before, 0o600, 0, 0)
    return {
        "files": {},
        "units": {},
        "owed": {},
        "archives": [],
        "masked": [],
        "installing": [],
        "vault": "",
        "design": "",
        "version": "",
        "state": {},
    } | found


def write_ledger(ledger: Data) -> None:
    """Write the ledger atomically."""
    if LEDGER.exists():
        hard_link(LEDGER.with_name(BEFORE), LEDGER)
    replace(LEDGER, json.dumps(ledger, indent=1, sort_keys=True).encode(), 0o600, 0, 0)
    names = "".join(f"{name}\n" for name in sorted(ledger["units"]))
    if digest_of(LEDGER.with_name(UNITS)) != hashlib.sha256(names.encode()).hexdigest():
        replace(LEDGER.with_name(UNITS), names.encode(), 0o644, 0, 0)


def make_room() -> None:
    """Release the reserve when the disk is too full for our own files."""
    reserve = LEDGER.with_name(RESERVE)
    if reserve.exists() and shutil.disk_usage(reserve.parent).free < ROOM_BYTES:
        remove(reserve)
        say(event="note", text="the disk is full: its reserve is released, now remove something")
