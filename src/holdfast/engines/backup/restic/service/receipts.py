"""Receipts prove that a snapshot was made by a host of its application, and record whether it is complete.

All hosts that back up files share the repository's key, so any of them can add a snapshot under any name. Each
application therefore has a signing key, which only its own hosts and the repository hosts have.

The signature covers the snapshot's id, which is the hash of all the snapshot's contents. The id is known only once
the snapshot is stored, so the signature goes into the tags of a second, empty snapshot: the receipt.
"""

import hmac
from collections.abc import Mapping
from pathlib import Path

KEYS = Path("/etc/restic/signing")
# What can be wrong with a snapshot. Each text completes the sentence "backup ID …".
INCOMPLETE = "is incomplete: some files could not be read"
REPAIRED = "was rewritten, and may have lost damaged data"
UNSIGNED = "is not signed by a host of its application"


def sign(application: str, snapshot_id: str, *, is_complete: bool) -> dict[str, str]:
    """Return the tags of the receipt for a snapshot with this full id. Raises OSError without the key."""
    tags = {"receipt": snapshot_id, "complete": "yes" if is_complete else "no"}
    key = (KEYS / application).read_bytes().strip()
    return tags | {"signature": hmac.new(key, " ".join(tags.values()).encode(), "sha256").hexdigest()}


def is_genuine(application: str, tags: Mapping[str, str], *, trust_without_key: bool) -> bool:
    """Return whether a receipt's signature is valid.

    If this host lacks the application's signing key, the result is ``trust_without_key``.
    """
    # The application's name comes from the snapshot, so it must be validated before it is used as a path.
    if application not in (path.name for path in KEYS.glob("*")):
        return trust_without_key
    expected = sign(application, tags["receipt"], is_complete=tags.get("complete") == "yes")
    return hmac.compare_digest(expected["signature"].encode(), tags.get("signature", "").encode())
