"""The files of the cluster's sealed (encrypted and authenticated) state: their names and their format.

A server or storage that holds the files could rename them, swap them or return old versions. To detect that, each
file is sealed together with its name, and the file ``current`` lists the SHA-256 of all others. Versions
before 1.0 did neither: their files are *unbound*.
"""

import io
import json
import os
import tarfile
import zlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from hashlib import sha256
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.core.service.pieces import PIECE_NAME_PATTERN
from holdfast.state.formats import SEALED_FORMAT, refuse_newer_format
from holdfast.state.vault import RECOVERY

# The name of the file that lists all other files.
CURRENT = "current"
# Once decrypted, ``current`` is a tar archive that contains these files, among others. The manifest maps the digest
# of each release to the SHA-256 of that release's archive.
VAULT, STAMP, MANIFEST = "vault.json", "state.json", "manifest.json"
# This file in it has the number of the format. It is sealed too, so no server can claim a newer one.
FORMAT = "sealed-format.json"
_NONCE_BYTES, _TAG_BYTES = 12, 16


@dataclass(frozen=True, slots=True)
class Stamp:
    """The version of a state.

    - ``number``: rises with each change.
    - ``id``: a random value that distinguishes two states with the same number.
    - ``at``, ``by``, ``command``: when, by which operator and with which command the state was made.
    """

    number: int = 0
    id: str = ""
    at: str = ""
    by: str = ""
    command: str = ""

    def has_changes_beyond(self, other: "Stamp") -> bool:
        """Return whether this stamp is newer than ``other``, or is a different state with the same number."""
        return self.number > other.number or (self.number == other.number and self.id != other.id)


@dataclass(frozen=True, slots=True)
class CurrentFile:
    """A decrypted and verified ``current`` file.

    ``archive`` is a tar archive of the whole state except the releases. ``manifest`` has the releases' checksums,
    and is None if the file is unbound.
    """

    archive: bytes
    stamp: Stamp
    manifest: Mapping[str, str] | None


def seal(key: str, name: str, data: bytes) -> bytes:
    """Encrypt data with the recovery key (AES-256-GCM). Decryption fails if the data or its ``name`` has changed."""
    nonce = os.urandom(_NONCE_BYTES)
    return nonce + _cipher(key).encrypt(nonce, data, name.encode())


def open_current(key: str, sealed: bytes) -> CurrentFile | None:
    """Decrypt a ``current`` file; return None if the key is wrong, or the file was altered or swapped.

    Raises NewerFormatError.
    """
    if archive := unseal(key, CURRENT, sealed):
        refuse_newer_format("the sealed state", _read_json_member(archive, FORMAT).get("format"), SEALED_FORMAT)
        return CurrentFile(archive, Stamp(**_read_json_member(archive, STAMP)), _read_json_member(archive, MANIFEST))
    # An unbound file may be a release, into which a build server could have put a forged vault and stamp.
    if (archive := unseal(key, "", sealed)) and _has_vault(key, archive):
        return CurrentFile(archive, Stamp(**_read_json_member(archive, STAMP)), None)
    return None


def sealed_name(key: str, checksum: str) -> str:
    """Return the file name of a sealed release. ``checksum`` is the SHA-256 of the release's archive.

    Copies of the state are synchronised by file name alone, so the name must change with the content and the key.
    """
    return sha256(f"holdfast names {_normalise_key(key)} {checksum}".encode()).hexdigest()


def open_release(key: str, checksum: str, sealed: bytes) -> bytes | None:
    """Decrypt a release's archive; return None if that fails, or if its SHA-256 is not ``checksum``."""
    archive = unseal(key, sealed_name(key, checksum), sealed)
    return archive if archive and sha256(archive).hexdigest() == checksum else None


def unbound_names(key: str, names: Iterable[str]) -> dict[str, str]:
    """Return the names of unbound releases by their digests. Version 0.2.0 added a hash of the key to each name."""
    key_suffix = "." + sha256(f"holdfast names {_normalise_key(key)}".encode()).hexdigest()[:8]
    archive_names = {name.removesuffix(key_suffix): name for name in sorted(names)}
    digests = {plain.removesuffix(".tar.gz"): name for plain, name in archive_names.items() if ".tar.gz" in plain}
    return {digest: name for digest, name in digests.items() if PIECE_NAME_PATTERN.fullmatch(digest)}


def open_unbound_release(key: str, sealed: bytes) -> bytes | None:
    """Decrypt an unbound release, which may be another one than its name says. None for a ``current`` file."""
    archive = unseal(key, "", sealed)
    return archive if archive and not _has_vault(key, archive) else None


def _has_vault(key: str, archive: bytes) -> bool:
    """Return whether an archive holds the key that sealed it. Every ``current`` does; no server can forge that."""
    try:
        vault = _read_json_member(archive, VAULT)
    except (tarfile.TarError, zlib.error, OSError, EOFError, ValueError, RecursionError):
        return False
    return isinstance(vault, dict) and _normalise_key(str(vault.get(RECOVERY))) == _normalise_key(key)


def _read_json_member(archive: bytes, name: str) -> Any:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        file = next((tar.extractfile(member) for member in tar if member.name == name and member.isfile()), None)
        return json.load(file) if file else {}


def unseal(key: str, name: str, sealed: bytes) -> bytes | None:
    """Decrypt data sealed under ``name``; return None for a wrong key or name, or altered data."""
    if len(sealed) < _NONCE_BYTES + _TAG_BYTES:
        return None
    try:
        return _cipher(key).decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], name.encode())
    except InvalidTag:
        return None


def _cipher(key: str) -> AESGCM:
    # The recovery key is random and long (see `Vault.recovery_key`), so no slow key derivation is needed.
    return AESGCM(sha256(f"holdfast state {_normalise_key(key)}".encode()).digest())


def _normalise_key(key: str) -> str:
    """Normalise a typed recovery key: drop separators and fix look-alike characters (Crockford's base32)."""
    return key.upper().translate(str.maketrans("OIL", "011", "- \t\r\n"))
