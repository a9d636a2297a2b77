"""Public SSH keys, as ``ssh-keygen`` writes them into a .pub file."""

import re
from base64 import b64decode, b64encode
from hashlib import sha256

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import load_ssh_public_key

from holdfast.model.fields import WordError

NEW_KEY = "make a new one: ssh-keygen -t ed25519"
RSA_BITS_MIN = 2048


def public_key(line: str) -> str:
    """Return the kind and data of a key without its comment. Raises WordError, which never repeats the text."""
    key = " ".join(line.split()[:2])
    if re.search(r"\S\s+(ssh|ecdsa|sk)-\S+ AAAA", line.strip().partition("\n")[0]):
        raise WordError("must be a key without options such as from=", "remove all that stands before the key's type")
    if key.startswith("ssh-dss "):
        raise WordError("cannot be a DSA key, which sshd no longer accepts", NEW_KEY)
    try:
        load_ssh_public_key(key.encode())
    except (ValueError, UnsupportedAlgorithm):
        raise WordError("must be a public SSH key", "paste the whole line of ~/.ssh/id_ed25519.pub") from None
    if "\n" in line.strip():
        raise WordError("must be one key", "give each key a name of its own, such as ann-laptop")
    return key


def is_weak(key: str) -> bool:
    """Tell whether a public key is too short to be safe."""
    found = load_ssh_public_key(key.encode())
    return isinstance(found, rsa.RSAPublicKey) and found.key_size < RSA_BITS_MIN


def fingerprint(key: str) -> str:
    """Return the fingerprint of a public key as ``ssh-keygen -l`` prints it."""
    return "SHA256:" + b64encode(sha256(b64decode(key.split()[1])).digest()).decode().rstrip("=")
