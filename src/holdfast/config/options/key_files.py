"""Formats of the user's key files.

A file in the wrong format causes only a warning, because an error would also block `status` and `restore`.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key, load_ssh_private_key

from holdfast.common.finding import Finding
from holdfast.config.spec import Layer


@dataclass(frozen=True, slots=True)
class KeyFormat:
    """A required file format. ``matches`` tests the text of a file, and ``remedy`` says how to fix the file."""

    description: str
    matches: Callable[[str], object]
    remedy: str


def _is_unencrypted_private_key(text: str) -> bool:
    load = load_ssh_private_key if "OPENSSH" in text else load_pem_private_key
    try:
        load(text.encode(), password=None)
    except (TypeError, ValueError, UnsupportedAlgorithm):
        return False
    return True


ANY = KeyFormat("a key", bool, "put the key into the file")
PASSWORD = KeyFormat("just a password", re.compile(".+").fullmatch, "write only the password, on a single line")
TOKEN = KeyFormat(
    "just the secret",
    re.compile(r"(?![A-Za-z_]+=[^=])[^\s\"']+").fullmatch,
    "write the value without a NAME= prefix, quotes or spaces",
)
TSIG = KeyFormat(
    "a TSIG key", re.compile(r"(?s)\bkey\s.*\{(?=.*algorithm\s).*secret\s").search, "tsig-keygen writes such a file"
)
CERTIFICATE = KeyFormat("a certificate", re.compile("BEGIN CERTIFICATE").search, "it must be in the PEM format")
SSH_KEY = KeyFormat(
    "a private key without a passphrase", _is_unencrypted_private_key, "make one: ssh-keygen -t ed25519 -N ''"
)
KNOWN_HOSTS = KeyFormat("host keys", re.compile(r"\S +(ssh|ecdsa)-\S+ AAAA").search, "ssh-keyscan SERVER prints them")


def find_malformed_files(
    layer: Layer, texts: Mapping[str, str], formats: Mapping[str, KeyFormat]
) -> tuple[Finding, ...]:
    """Return a finding for each malformed file, without quoting the file. Both mappings are keyed by option."""
    findings = []
    for option, key_format in formats.items():
        if option not in texts:
            continue
        text = texts[option].strip()
        if not key_format.matches(text):
            actual = "holds something else" if text else "is empty"
            message = f"this file must hold {key_format.description}, but {actual}"
            findings.append(Finding(message, f"layers.{layer.name}.{option}", key_format.remedy))
    return tuple(findings)
