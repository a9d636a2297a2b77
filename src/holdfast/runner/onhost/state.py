"""The cluster's state as a server keeps it for its operators: files that only the recovery key opens."""

import base64
import os
import shutil

from holdfast.host.files import make_folder, remove, replace, replacing
from holdfast.host.ledger import LEDGER, read_ledger, write_ledger
from holdfast.runner.onhost.archives import received
from holdfast.runner.onhost.protocol import Data

FOLDER = LEDGER.with_name("state")


def answer(request: Data) -> Data:
    """Keep files, or give one back (``wanted``, in base64), the ``names`` of all, and the ``stamp`` of the state.

    A ``large`` file is kept that comes over standard input. ``private``: the folder is not to be open to everybody.
    """
    # A group that was let in stays: its backups run until the end of the apply that moves them away.
    if request.get("private") and (not FOLDER.exists() or FOLDER.stat().st_mode & 0o007):
        make_folder(FOLDER, 0o700, os.geteuid(), os.getegid())
    if "large" in request:
        place = FOLDER / request["large"]
        with received(FOLDER, request["size_bytes"]) as file, replacing(place, 0o644) as fresh:
            shutil.copyfileobj(file, fresh)
        return {}
    if "wanted" not in request:
        return keep(request["files"], request["names"], request["stamp"])
    names = sorted(path.name for path in FOLDER.iterdir()) if FOLDER.is_dir() else []
    there = request["wanted"] in names
    data = base64.b64encode((FOLDER / request["wanted"]).read_bytes()).decode() if there else ""
    return {"names": names, "stamp": read_ledger()["state"], "data": data}


def keep(files: Data, names: list[str], stamp: Data) -> Data:
    """Return which of ``names``, all that belong to this state, are ``missing`` here and in ``files``.

    Only when none is, ``files`` are written, for they name the others: an update that is cut off leaves the state
    before it whole. Then the ledger has the stamp, and what only an older state had is removed.
    """
    there = {path.name: path for path in FOLDER.glob("*")}
    missing = sorted(set(names) - set(there) - set(files))
    if not missing:
        for name, data in files.items():
            replace(FOLDER / name, base64.b64decode(data), 0o644)
        write_ledger(read_ledger() | {"state": stamp})
        for name in set(there) - set(names):
            remove(there[name])
    return {"missing": missing}
