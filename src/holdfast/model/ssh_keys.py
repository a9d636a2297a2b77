"""Public SSH keys, as ``ssh-keygen`` writes them into a .pub file."""

from base64 import b64decode, b64encode
from hashlib import sha256

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_ssh_public_key

from holdfast.model.fields import WordError


def public_key(line: str) -> str:
    """Return the kind and data of a key without its comment. Raises WordError, which never repeats the text."""
    key = " ".join(line.split()[:2])
    try:
        load_ssh_public_key(key.encode())
    except (ValueError, UnsupportedAlgorithm):
        raise WordError("must be a public SSH key", "paste the whole line of ~/.ssh/id_ed25519.pub") from None
    if "\n" in line.strip():
        raise WordError("must be one key", "give each key a name of its own, such as ann-laptop")
    return key


def fingerprint(key: str) -> str:
    """Return the fingerprint of a public key as ``ssh-keygen -l`` prints it."""
    return "SHA256:" + b64encode(sha256(b64decode(key.split()[1])).digest()).decode().rstrip("=")
