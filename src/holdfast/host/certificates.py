"""The internal certificates of a server: their lifetime, and where they are kept.

Key and certificate are one file, never half old and half new: ``NAME.pem`` is what engines present,
``NAME.issuer.pem`` what signs the next one. Engines have copies, which the server renews as well.
"""

import re
from datetime import timedelta
from pathlib import Path

from holdfast.host.errors import Failed

LIFETIME = timedelta(days=90)
# A server renews by itself then; an apply only finds less left where that did not work.
RENEW_BEFORE = timedelta(days=30)
# The clock of whoever checks a certificate may be behind that of its issuer.
BACKDATE = timedelta(hours=1)
FOLDER = Path("/var/lib/holdfast/certificates")
_BLOCK = re.compile(r"-----BEGIN ([A-Z ]+)-----.+?-----END \1-----\n", re.DOTALL)


def paths_of(name: str) -> tuple[Path, Path]:
    """Return where a certificate and its issuer are."""
    return FOLDER / f"{name}.pem", FOLDER / f"{name}.issuer.pem"


def value_of(mark: str) -> str:
    """Return what ``NAME.crt`` (the chain) or ``NAME.key`` stands for in a design. Raises Failed."""
    name, _, kind = mark.rpartition(".")
    return pem_blocks(paths_of(name)[0], keys=kind == "key")


def pem_blocks(path: Path, keys: bool) -> str:
    """Return the private keys in a file, or its certificates. Raises Failed."""
    try:
        blocks = _BLOCK.finditer(path.read_text())
    except OSError as error:
        raise Failed(f"{path} cannot be read: {error.strerror}; run apply again") from error
    return "".join(each[0] for each in blocks if ("KEY" in each[1]) == keys)
