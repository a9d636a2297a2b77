"""The ledger of a server: which files and units are Holdfast's, and which restarts an apply still owes."""

import hashlib
import json
from pathlib import Path
from typing import Any, NotRequired, TypedDict, cast

from holdfast.host.files import digest_of, hard_link, replace

LEDGER = Path("/var/lib/holdfast/ledger.json")
# Whoever changes this server holds it. An operator writes into it who they are.
APPLY_LOCK = Path("/run/holdfast-apply.lock")
# Beside the ledger: its previous version, and the names of our units for `/usr/sbin/policy-rc.d`, one a line.
BEFORE, UNITS = "ledger-before.json", "units"


class Entry(TypedDict):
    """A file or link as we wrote it. ``part``: how to write it again, if it holds a certificate."""

    member: str
    sha256: str
    part: NotRequired[dict[str, Any]]


class Ledger(TypedDict):
    """Plain JSON and no record: every look reads it, and hands it to the operator's side as it is."""

    files: dict[str, Entry]
    units: dict[str, dict[str, str]]
    # By unit: "reload" or "restart".
    owed: dict[str, str]
    # The folders of releases, the oldest first.
    archives: list[str]
    # Packages whose units must not start, and packages that a power cut would leave half installed.
    masked: list[str]
    installing: list[str]
    # Which cluster the server belongs to, the last design, the version that applied it, the stamp of the state.
    vault: str
    design: str
    version: str
    state: dict[str, Any]


def read_ledger() -> Ledger:
    """Return the ledger; an empty one on a machine that Holdfast never touched.

    A damaged one is replaced by its previous version: what that does not know shows as drift.
    """
    try:
        found = json.loads(LEDGER.read_text())
    except FileNotFoundError:
        found = {}
    except ValueError:
        before = LEDGER.with_name(BEFORE).read_bytes()
        found = json.loads(before)
        replace(LEDGER, before, 0o600)
    empty = Ledger(
        files={}, units={}, owed={}, archives=[], masked=[], installing=[], vault="", design="", version="", state={}
    )
    return cast(Ledger, empty | found)


def write_ledger(ledger: Ledger) -> None:
    """Write the ledger atomically."""
    if LEDGER.exists():
        hard_link(LEDGER.with_name(BEFORE), LEDGER)
    replace(LEDGER, json.dumps(ledger, indent=1, sort_keys=True).encode(), 0o600)
    names = "".join(f"{name}\n" for name in sorted(ledger["units"]))
    if digest_of(LEDGER.with_name(UNITS)) != text_digest(names):
        replace(LEDGER.with_name(UNITS), names.encode(), 0o644)


def text_digest(text: str) -> str:
    """Return the SHA-256 by which the ledger knows a file with this content."""
    return hashlib.sha256(text.encode()).hexdigest()
