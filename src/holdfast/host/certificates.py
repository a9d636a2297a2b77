"""The lifetime and location of a server's internal certificates.

A private key and its certificate share one file, ``NAME.pem``, so they are replaced together. ``NAME.issuer.pem``
holds the CA that signs the renewals of that certificate. Each engine reads its own copy of ``NAME.pem``, and the
server updates these copies at each renewal.
"""

import re
from datetime import timedelta
from pathlib import Path

from holdfast.host.errors import HostError

LIFETIME = timedelta(days=90)
# A server renews a certificate this long before it expires. If less time is left, the renewal is overdue.
RENEW_BEFORE = timedelta(days=30)
# The start of a certificate's validity is backdated by this much, because the verifier's clock may be behind.
BACKDATE = timedelta(hours=1)
FOLDER = Path("/var/lib/holdfast/certificates")
_PEM_BLOCK = re.compile(r"-----BEGIN (?P<label>[A-Z ]+)-----.+?-----END (?P=label)-----\n", re.DOTALL)


def certificate_paths(name: str) -> tuple[Path, Path]:
    """Return the paths of a certificate and of its issuer."""
    return FOLDER / f"{name}.pem", FOLDER / f"{name}.issuer.pem"


def read_placeholder_value(placeholder: str) -> str:
    """Return the PEM text that replaces a placeholder in a generated configuration file. Raises HostError.

    ``placeholder`` is ``NAME.crt`` for the certificate chain, or ``NAME.key`` for the private key.
    """
    name, _, suffix = placeholder.rpartition(".")
    certificate_path, _ = certificate_paths(name)
    return read_pem_blocks(certificate_path, private_keys=suffix == "key")


def read_pem_blocks(path: Path, private_keys: bool) -> str:
    """Return a file's private keys if ``private_keys`` is true, else its certificates. Raises HostError."""
    try:
        blocks = _PEM_BLOCK.finditer(path.read_text())
    except OSError as error:
        raise HostError(f"{path} cannot be read: {error.strerror}; run apply again") from error
    return "".join(block[0] for block in blocks if ("KEY" in block["label"]) == private_keys)
