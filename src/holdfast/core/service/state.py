"""Read and update a server's copy of the cluster's state: its secrets, releases and history.

The files are encrypted with the recovery key. Operators fetch them to manage the cluster from another computer.
"""

import base64
import os
import shutil
import stat

from holdfast.core.service.archives import receive_stdin
from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import StateRequest
from holdfast.host.files import make_folder, remove, replace, replacing
from holdfast.host.ledger import LEDGER, read_ledger, write_ledger

FOLDER = LEDGER.with_name("state")


def answer(request: StateRequest) -> Data:
    """Read or update this server's copy of the state. The keys of the request select the action:

    - ``file_to_read``: return that file in base64, with the ``names`` of all files and the state's ``stamp`` (its
      version).
    - ``file_to_store``: store standard input under that name.
    - ``files``: see `store_files`.

    With ``private``, the folder is first made inaccessible to other users.
    """
    # Do not change a folder that only its owner and group can access. Mode 0700 would lock out this host's backup
    # service, which still reads the folder through its group while an apply moves the backups to another host.
    if request.get("private") and (not FOLDER.exists() or FOLDER.stat().st_mode & stat.S_IRWXO):
        make_folder(FOLDER, 0o700, os.geteuid(), os.getegid())
    if "file_to_store" in request:
        path = FOLDER / request["file_to_store"]
        with receive_stdin(FOLDER, request["size_bytes"]) as source, replacing(path, 0o644) as destination:
            shutil.copyfileobj(source, destination)
        return {}
    if "file_to_read" not in request:
        return store_files(request["files"], request["names"], request["stamp"])
    names = sorted(path.name for path in FOLDER.iterdir()) if FOLDER.is_dir() else []
    exists = request["file_to_read"] in names
    data = base64.b64encode((FOLDER / request["file_to_read"]).read_bytes()).decode() if exists else ""
    return {"names": names, "stamp": read_ledger()["state"], "data": data}


def store_files(files: Data, names: list[str], stamp: Data) -> Data:
    """Switch to a new state if all of its files are here; otherwise return the names of the ``missing`` ones.

    ``names`` lists all files of the new state. ``files`` maps the names of those that came with this request to their
    content in base64. The others must have been uploaded by earlier requests, with ``file_to_store``.

    The files of this request refer to the uploaded ones, and are written only when all of those are present. An
    interrupted update thus leaves the previous state intact. Finally, ``stamp`` is recorded as the state's version,
    and the files of older states are removed.
    """
    stored = {path.name: path for path in FOLDER.glob("*")}
    missing = sorted(set(names) - set(stored) - set(files))
    if not missing:
        for name, data in files.items():
            replace(FOLDER / name, base64.b64decode(data), 0o644)
        write_ledger(read_ledger() | {"state": stamp})
        for name in set(stored) - set(names):
            remove(stored[name])
    return {"missing": missing}
