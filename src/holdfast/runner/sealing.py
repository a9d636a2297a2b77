"""The files of a sealed state: what they are called, and how they are sealed and opened.

Whoever keeps them can rename, swap and replay them. So each is sealed together with its name, and the one called
``current`` lists the SHA-256 of all others. Earlier versions did neither: their files are *unbound*.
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

from holdfast.runner.onhost.pieces import PIECE
from holdfast.runner.vault import RECOVERY

# The one file that names all others.
CURRENT = "current"
# In it: the vault, the stamp, and the SHA-256 of each release's archive by the release's digest.
VAULT, STAMP, MANIFEST = "vault.json", "state.json", "manifest.json"
_NONCE_BYTES, _TAG_BYTES = 12, 16


@dataclass(frozen=True, slots=True)
class Stamp:
    """Which state it is: ``number`` rises with each change, ``id`` tells two of one number apart; whose, and why."""

    number: int = 0
    id: str = ""
    at: str = ""
    by: str = ""
    command: str = ""

    def follows(self, other: "Stamp") -> bool:
        """Whether this one was made by somebody who did not have the other one, or after it."""
        return self.number > other.number or (self.number == other.number and self.id != other.id)


@dataclass(frozen=True, slots=True)
class Current:
    """A ``current`` that an operator has sealed. ``archive``: the small files. ``manifest``: None when unbound."""

    archive: bytes
    stamp: Stamp
    manifest: Mapping[str, str] | None


def seal(key: str, name: str, data: bytes) -> bytes:
    """Encrypt data so that only a recovery key opens it, unchanged and under this name (AES-256-GCM)."""
    nonce = os.urandom(_NONCE_BYTES)
    return nonce + _cipher(key).encrypt(nonce, data, name.encode())


def open_current(key: str, sealed: bytes) -> Current | None:
    """Return what a ``current`` holds; None for another key, and for anything else that is given that name."""
    if archive := unseal(key, CURRENT, sealed):
        return Current(archive, Stamp(**_json_in(archive, STAMP)), _json_in(archive, MANIFEST))
    # It may be a release, in which a server that builds can put a vault and a stamp of its own.
    if (archive := unseal(key, "", sealed)) and _has_vault(key, archive):
        return Current(archive, Stamp(**_json_in(archive, STAMP)), None)
    return None


def sealed_name(key: str, checksum: str) -> str:
    """Return the name of the sealed release whose archive has this SHA-256.

    Copies go by names: other bytes, or a new key, must make another one.
    """
    return sha256(f"holdfast names {_plain(key)} {checksum}".encode()).hexdigest()


def open_release(key: str, checksum: str, sealed: bytes) -> bytes | None:
    """Return the archive with this SHA-256; None when anything else is sealed there."""
    archive = unseal(key, sealed_name(key, checksum), sealed)
    return archive if archive and sha256(archive).hexdigest() == checksum else None


def unbound_names(key: str, names: Iterable[str]) -> dict[str, str]:
    """Return those names that earlier versions gave to sealed releases, by digest."""
    suffix = ".tar.gz." + sha256(f"holdfast names {_plain(key)}".encode()).hexdigest()[:8]
    found = {name.removesuffix(suffix): name for name in names if name.endswith(suffix)}
    return {digest: name for digest, name in found.items() if PIECE.fullmatch(digest)}


def open_unbound_release(key: str, sealed: bytes) -> bytes | None:
    """Return the archive of some release, which one cannot tell; None for anything else, above all a ``current``."""
    archive = unseal(key, "", sealed)
    return archive if archive and not _has_vault(key, archive) else None


def _has_vault(key: str, archive: bytes) -> bool:
    """Return whether an archive holds the key that sealed it. Every ``current`` does; no server can forge that."""
    try:
        vault = _json_in(archive, VAULT)
    except (tarfile.TarError, zlib.error, OSError, EOFError, ValueError, RecursionError):
        return False
    return isinstance(vault, dict) and _plain(str(vault.get(RECOVERY))) == _plain(key)


def _json_in(archive: bytes, name: str) -> Any:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        file = next((tar.extractfile(each) for each in tar if each.name == name and each.isfile()), None)
        return json.load(file) if file else {}


def unseal(key: str, name: str, sealed: bytes) -> bytes | None:
    """Return what was sealed under a name ("": unbound); None for another key or name, and for changed data."""
    if len(sealed) < _NONCE_BYTES + _TAG_BYTES:
        return None
    try:
        return _cipher(key).decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], name.encode())
    except InvalidTag:
        return None


def _cipher(key: str) -> AESGCM:
    # It is random and long enough as it is (see `Vault.recovery_key`): nothing to slow down a guess is needed.
    return AESGCM(sha256(f"holdfast state {_plain(key)}".encode()).digest())


def _plain(key: str) -> str:
    """Return a recovery key without what people add or mistake when they type it (Crockford's base32)."""
    return key.upper().translate(str.maketrans("OIL", "011", "- \t\r\n"))
