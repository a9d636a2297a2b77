"""The ledger of a server: the files and units that belong to Holdfast, and the restarts that are still pending."""

import hashlib
import json
from pathlib import Path
from typing import Any, NotRequired, TypedDict, cast

from holdfast.host.files import digest_of, hard_link, replace

LEDGER = Path("/var/lib/holdfast/ledger.json")
# Every process that changes this server holds this lock. If an operator started the process, the lock file names that
# operator and the command.
APPLY_LOCK = Path("/run/holdfast-apply.lock")
# The file beside the ledger that holds its previous version.
PREVIOUS_LEDGER_NAME = "ledger-before.json"
# The file beside the ledger that lists Holdfast's units, one per line, for `/usr/sbin/policy-rc.d`.
UNITS_FILE_NAME = "units"


class LedgerEntry(TypedDict):
    """A file or link as Holdfast wrote it.

    ``member`` names the component that the file belongs to. ``part`` is the definition from which the file was
    written. It is stored only for a file that contains a certificate, so that the server can rewrite the file when it
    renews the certificate.
    """

    member: str
    sha256: str
    part: NotRequired[dict[str, Any]]


class Ledger(TypedDict):
    """The content of the ledger. It is plain JSON, because the server passes it on to the operator unchanged."""

    # The number of the ledger's format. It is missing until a version from 2.0 on has applied the host.
    format: NotRequired[int]
    files: dict[str, LedgerEntry]
    units: dict[str, dict[str, str]]
    # The action that is still pending for each unit: "reload" or "restart".
    owed: dict[str, str]
    # The folders of releases, the oldest first.
    archives: list[str]
    # The packages whose systemd units are masked, so that they do not start automatically.
    masked: list[str]
    # The packages that are being installed. After a power cut, they are installed again.
    installing: list[str]
    # The ID of the cluster's vault, which is the file that holds its passwords and keys.
    vault: str
    # The hash of the design (the desired state) that was applied last, and the version of Holdfast that applied it.
    design: str
    design_version: str
    # The version of Holdfast that made the last change of any kind.
    version: str
    # The version of this server's copy of the cluster's state; see `Stamp` in `state/sealing.py`.
    state: dict[str, Any]


def read_ledger() -> Ledger:
    """Return the ledger, which is empty on a server that Holdfast has never changed.

    A damaged ledger is replaced by its previous version; files changed since then are reported as drift.
    """
    try:
        stored_ledger = json.loads(LEDGER.read_text())
    except FileNotFoundError:
        stored_ledger = {}
    except ValueError:
        previous_json = LEDGER.with_name(PREVIOUS_LEDGER_NAME).read_bytes()
        stored_ledger = json.loads(previous_json)
        replace(LEDGER, previous_json, 0o600)
    empty_ledger = Ledger(
        files={},
        units={},
        owed={},
        archives=[],
        masked=[],
        installing=[],
        vault="",
        design="",
        design_version="",
        version="",
        state={},
    )
    return cast(Ledger, empty_ledger | stored_ledger)


def write_ledger(ledger: Ledger) -> None:
    """Write the ledger atomically."""
    if LEDGER.exists():
        hard_link(LEDGER.with_name(PREVIOUS_LEDGER_NAME), LEDGER)
    replace(LEDGER, json.dumps(ledger, indent=1, sort_keys=True).encode(), 0o600)
    unit_list = "".join(f"{name}\n" for name in sorted(ledger["units"]))
    if digest_of(LEDGER.with_name(UNITS_FILE_NAME)) != text_digest(unit_list):
        replace(LEDGER.with_name(UNITS_FILE_NAME), unit_list.encode(), 0o644)


def text_digest(text: str) -> str:
    """Return the SHA-256 that the ledger records for a file with this content."""
    return hashlib.sha256(text.encode()).hexdigest()
