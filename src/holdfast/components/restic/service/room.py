"""A repository on a host takes no backups while its disk is nearly full: a database may need the rest.

The host of a repository watches its disk while it serves, and tells clients by a file that they can ask for.
"""

import http.client
import ssl
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from holdfast.host import commands, disks, files, peers
from holdfast.host.waiting import FOREVER, polls

from .settings import Repository

# The REST server takes it for the config of a repository called so, and answers 200 while it is there.
MARK = "full/config"
UPKEEP = "restic-upkeep.service"
ASK_TIMEOUT_S = 2.0


def refusal(repository: Repository) -> str:
    """Say why a repository takes no backups now; "" if it does, or does not tell."""
    if repository.here:
        return disks.refuses_backups(Path(repository.repository))
    if not (repository.certificates and repository.address):
        return ""
    authority, own = repository.certificates
    try:
        context = ssl.create_default_context(cafile=authority)
        context.load_cert_chain(own)
        with closing(peers.connect("{}:{}".format(*repository.address), context, ASK_TIMEOUT_S)) as connection:
            connection.request("HEAD", f"/{MARK}")
            return disks.NO_BACKUPS if connection.getresponse().status == http.client.OK else ""
    except peers.TROUBLE:
        return ""


def serve(folder: Path, server: Sequence[str]) -> int:
    """Run the REST server of a folder, and keep the mark right; return its exit code. Raises OSError."""
    mark = folder / MARK
    with commands.started(server, FOREVER, stdout=None, stderr=None) as process:
        for _ in polls(FOREVER, disks.WATCH_S):
            if process.poll() is not None:
                break
            if (is_full := bool(disks.refuses_backups(folder))) != mark.exists():
                set_mark(mark, is_full=is_full)
        return process.returncode


def set_mark(mark: Path, *, is_full: bool) -> None:
    """Make or remove the mark. The upkeep then frees what the backup that was cut off has left."""
    try:
        if is_full:
            mark.parent.mkdir(exist_ok=True)
            mark.touch()
            commands.systemctl("start", "--no-block", UPKEEP)
        else:
            files.remove(mark)
    except OSError as error:
        # Restores must go on from a disk that is full to the last byte.
        print(error, flush=True)
