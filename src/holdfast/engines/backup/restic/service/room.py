"""Refuse backups while a repository's disk is nearly full, because a database may need the remaining space.

The host that stores a repository offers it to other hosts through restic's REST server, and monitors the disk. When
the disk is nearly full, the host creates a marker file. Clients check over HTTP whether that file exists.
"""

import http.client
import ssl
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from holdfast.host import commands, disks, files, peers
from holdfast.host.waiting import FOREVER, polls

from .settings import Repository

# The marker's path in the served folder. To the REST server, it is the config file of a repository named "full".
# So a request for this path gets status 200 while the marker exists.
FULL_MARKER = "full/config"
MAINTENANCE_UNIT = "restic-upkeep.service"
REQUEST_TIMEOUT_S = 2.0


def refusal_reason(repository: Repository) -> str:
    """Return why a repository refuses backups now; "" if it accepts them or cannot be asked."""
    if repository.is_local:
        return disks.find_backup_obstacle(Path(repository.location))
    if not (repository.certificates and repository.address):
        return ""
    ca_file, client_pem = repository.certificates
    host, port = repository.address
    try:
        context = ssl.create_default_context(cafile=ca_file)
        context.load_cert_chain(client_pem)
        with closing(peers.connect(f"{host}:{port}", context, REQUEST_TIMEOUT_S)) as connection:
            connection.request("HEAD", f"/{FULL_MARKER}")
            return disks.BACKUPS_REFUSED_MESSAGE if connection.getresponse().status == http.client.OK else ""
    except peers.PEER_ERRORS:
        return ""


def serve(folder: Path, server_argv: Sequence[str]) -> int:
    """Run the REST server for ``folder``, and keep `FULL_MARKER` up to date.

    Returns the server's exit code. Raises OSError.
    """
    marker = folder / FULL_MARKER
    with commands.spawn(server_argv, FOREVER, stdout=None, stderr=None) as process:
        for _ in polls(FOREVER, disks.BACKUP_WATCH_INTERVAL_S):
            if process.poll() is not None:
                break
            is_full = bool(disks.find_backup_obstacle(folder))
            if is_full != marker.exists():
                set_full_marker(marker, is_full=is_full)
        return process.returncode


def set_full_marker(marker: Path, *, is_full: bool) -> None:
    """Create or remove the marker.

    A running backup is aborted when the disk is nearly full. So creating the marker also starts maintenance, which
    prunes the data that such a backup has left behind.
    """
    try:
        if is_full:
            marker.parent.mkdir(exist_ok=True)
            marker.touch()
            commands.systemctl("start", "--no-block", MAINTENANCE_UNIT)
        else:
            files.remove(marker)
    except OSError as error:
        # Creating the marker fails on a completely full disk. The server must keep running, so that restores work.
        print(error, flush=True)
