"""Fetch files from off-site storage. This works even on a server that Holdfast has not set up."""

import base64
import os
from pathlib import Path

from holdfast.core.service.packages import install
from holdfast.core.service.processes import run_checked
from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import StorageRequest
from holdfast.host.files import make_folder, remove, replace
from holdfast.host.ledger import read_ledger

COPY_TIMEOUT_S = 600.0


def answer(request: StorageRequest) -> Data:
    """Run ``argv``, which downloads files into the folder ``target``, and return those files by name, in base64.

    First, the Debian ``package`` that provides the command is installed, and the temporary ``files`` that it reads
    (a mapping of path to content) are written. Only the package remains on the server afterwards. Raises HostError.
    """
    install(read_ledger(), [{"key": "package:", "name": request["package"], "masked": False}])
    target = Path(request["target"])
    work_dir = target.parent
    remove(work_dir)
    try:
        make_folder(work_dir, 0o700, os.geteuid(), os.getegid())
        make_folder(target, 0o700, os.geteuid(), os.getegid())
        for path, content in request["files"].items():
            replace(Path(path), content.encode(), 0o600)
        run_checked(request["argv"], COPY_TIMEOUT_S)
        return {path.name: base64.b64encode(path.read_bytes()).decode() for path in target.iterdir()}
    finally:
        remove(work_dir)
