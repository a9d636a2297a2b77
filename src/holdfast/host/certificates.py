"""The lifetime and location of a server's internal certificates.

Key and certificate share one file, so they are replaced together. Engines present ``NAME.pem``, and
``NAME.issuer.pem`` signs its renewals. Engines have their own copies, which the server renews as well.
"""

import re
from datetime import timedelta
from pathlib import Path

from holdfast.host.errors import HostError

LIFETIME = timedelta(days=90)
# Servers renew by themselves at this point; an apply finds less time left only if renewal has failed.
RENEW_BEFORE = timedelta(days=30)
# The verifier's clock may be behind the issuer's.
BACKDATE = timedelta(hours=1)
FOLDER = Path("/var/lib/holdfast/certificates")
_PEM_BLOCK = re.compile(r"-----BEGIN ([A-Z ]+)-----.+?-----END \1-----\n", re.DOTALL)


def paths_of(name: str) -> tuple[Path, Path]:
    """Return the paths of a certificate and of its issuer."""
    return FOLDER / f"{name}.pem", FOLDER / f"{name}.issuer.pem"


def read_mark_value(mark: str) -> str:
    """Return the PEM text for a design's mark ``NAME.crt`` (the chain) or ``NAME.key``. Raises HostError."""
    name, _, kind = mark.rpartition(".")
    return read_pem_blocks(paths_of(name)[0], keys=kind == "key")


def read_pem_blocks(path: Path, keys: bool) -> str:
    """Return a file's private keys if ``keys`` is true, else its certificates. Raises HostError."""
    try:
        blocks = _PEM_BLOCK.finditer(path.read_text())
    except OSError as error:
        raise HostError(f"{path} cannot be read: {error.strerror}; run apply again") from error
    return "".join(block[0] for block in blocks if ("KEY" in block[1]) == keys)
