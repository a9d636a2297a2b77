"""How operators log in to the servers, and their public keys."""

import re
from base64 import b64decode, b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import sha256

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import load_ssh_public_key

from holdfast.config.fields import FieldError

NEW_KEY_REMEDY = "make a new one: ssh-keygen -t ed25519"
RSA_BITS_MIN = 2048
# Recognised by pattern, because cryptography has deprecated loading DSA keys.
_DSA = re.compile(r"ssh-dss ([A-Za-z0-9+/]{4})+([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?")


@dataclass(frozen=True, slots=True)
class Ssh:
    """The SSH settings.

    - ``operators``: the public keys that may log in, by name; empty if Holdfast does not manage the keys.
    - ``key``: the path of the operator's private key; "" for the defaults of SSH.
    - ``jump``: the jump host, if any.
    - ``has_explicit_user``: whether the cluster file sets the user. If not, ``~/.ssh/config`` may override the
      default user, root.
    """

    user: str
    port: int
    key: str
    operators: Mapping[str, str] = field(default_factory=dict)
    jump: str = ""
    has_explicit_user: bool = False


def parse_public_key(line: str) -> str:
    """Return a key's type and data, without its comment. Raises FieldError, which never quotes the input."""
    key = " ".join(line.split()[:2])
    if re.search(r"\S\s+(ssh|ecdsa|sk)-\S+ AAAA", line.strip().partition("\n")[0]):
        raise FieldError("must be a key without options such as `from=`", "remove everything before the key type")
    try:
        if not _DSA.fullmatch(key):
            load_ssh_public_key(key.encode())
    except (ValueError, UnsupportedAlgorithm):
        raise FieldError("must be a public SSH key", "paste the whole line of ~/.ssh/id_ed25519.pub") from None
    if "\n" in line.strip():
        raise FieldError("must be one key", "give each key a name of its own, such as ann-laptop")
    return key


def find_key_weakness(key: str) -> str:
    """Return the reason why a public key should be replaced, or "" if it is sound."""
    if _DSA.fullmatch(key):
        return "sshd no longer accepts DSA keys: this operator cannot log in"
    parsed = load_ssh_public_key(key.encode())
    is_short = isinstance(parsed, rsa.RSAPublicKey) and parsed.key_size < RSA_BITS_MIN
    return f"an RSA key under {RSA_BITS_MIN} bits is not safe" if is_short else ""


def fingerprint(key: str) -> str:
    """Return the fingerprint of a public key as ``ssh-keygen -l`` prints it."""
    return "SHA256:" + b64encode(sha256(b64decode(key.split()[1])).digest()).decode().rstrip("=")
