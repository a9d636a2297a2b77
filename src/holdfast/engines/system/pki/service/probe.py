"""Collect the expiry dates of a host's certificates."""

import base64
import time
from collections.abc import Sequence
from pathlib import Path

from holdfast.host.certificates import read_pem_blocks
from holdfast.host.collectors import Data, parse_validity, read_text


def collect(required: Sequence[str], optional: Sequence[str], failure_file: str) -> Data:
    """Return the current time, each certificate's expiry, and the last renewal's error. Raises HostError.

    An ``optional`` certificate is skipped if it has not been issued yet. It must not count as an error, because
    `holdfast apply` waits for the host to be healthy before it issues the certificate.
    """
    issued_files = (path for path in optional if Path(path).with_suffix(".issuer.pem").exists())
    expiry_times: dict[str, str] = {}
    for path in (*required, *issued_files):
        first_block = read_pem_blocks(Path(path), private_keys=False).partition("-----END")[0]
        _begin_line, _, base64_text = first_block.partition("\n")
        _not_before, not_after = parse_validity(base64.b64decode(base64_text))
        expiry_times[path] = not_after
    return {"now": time.time(), "expiry_times": expiry_times, "failure": read_text(failure_file)}
