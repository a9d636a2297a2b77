"""The ledger of a server: the files and units that belong to Holdfast, and the restarts that are still pending."""

import hashlib
import json
from pathlib import Path
from typing import Any, NotRequired, TypedDict, cast

from holdfast.host.files import digest_of, hard_link, replace

LEDGER = Path("/var/lib/holdfast/ledger.json")
# Held by any process that changes this server. An operator writes their identity into it.
APPLY_LOCK = Path("/run/holdfast-apply.lock")
# Files beside the ledger: its previous version, and Holdfast's unit names for `/usr/sbin/policy-rc.d`, one per line.
PREVIOUS_LEDGER_NAME, UNITS_FILE_NAME = "ledger-before.json", "units"


class LedgerEntry(TypedDict):
    """A file or link as Holdfast wrote it. ``part`` is stored for a file with a certificate, to rewrite it."""

    member: str
    sha256: str
    part: NotRequired[dict[str, Any]]


class Ledger(TypedDict):
    """Plain JSON rather than a record, because every ``look`` request passes it to the operator unchanged."""

    files: dict[str, LedgerEntry]
    units: dict[str, dict[str, str]]
    # By unit: "reload" or "restart".
    owed: dict[str, str]
    # The folders of releases, the oldest first.
    archives: list[str]
    # Packages whose units must not start, and packages that a power cut would leave half installed.
    masked: list[str]
    installing: list[str]
    # The ID of the cluster's vault, the last design, the version that applied it, and the stamp of the state.
    vault: str
    design: str
    version: str
    state: dict[str, Any]


def read_ledger() -> Ledger:
    """Return the ledger; an empty one on a machine that Holdfast never touched.

    A damaged ledger is replaced by its previous version; changes made since then show as drift.
    """
    try:
        stored = json.loads(LEDGER.read_text())
    except FileNotFoundError:
        stored = {}
    except ValueError:
        previous = LEDGER.with_name(PREVIOUS_LEDGER_NAME).read_bytes()
        stored = json.loads(previous)
        replace(LEDGER, previous, 0o600)
    empty = Ledger(
        files={}, units={}, owed={}, archives=[], masked=[], installing=[], vault="", design="", version="", state={}
    )
    return cast(Ledger, empty | stored)


def write_ledger(ledger: Ledger) -> None:
    """Write the ledger atomically."""
    if LEDGER.exists():
        hard_link(LEDGER.with_name(PREVIOUS_LEDGER_NAME), LEDGER)
    replace(LEDGER, json.dumps(ledger, indent=1, sort_keys=True).encode(), 0o600)
    names = "".join(f"{name}\n" for name in sorted(ledger["units"]))
    if digest_of(LEDGER.with_name(UNITS_FILE_NAME)) != text_digest(names):
        replace(LEDGER.with_name(UNITS_FILE_NAME), names.encode(), 0o644)


def text_digest(text: str) -> str:
    """Return the SHA-256 that the ledger records for a file with this content."""
    return hashlib.sha256(text.encode()).hexdigest()
