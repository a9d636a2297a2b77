"""Write the UUIDs by which the servers identify each other. All are known in advance, so `peer probe` is not needed.

A machine that replaces a dead one gets the same UUID, and receives the volume from the others automatically.
"""

from holdfast.host import files
from holdfast.host.errors import HostError

from .facts import STATE_FOLDER, read_settings

# The operating version of GlusterFS 11, the oldest release that Holdfast uses.
OPERATING_VERSION = 110000


def write_identity() -> None:
    """Write this server's UUID and its list of peers, unless the files are up to date. Raises HostError."""
    settings = read_settings()
    info_file, own_uuid = STATE_FOLDER / "glusterd.info", settings.servers[settings.local_host]
    if not info_file.exists() or f"UUID={own_uuid}\n" not in info_file.read_text():
        # A different UUID is normal, because glusterd picks a random one when its package is installed. That UUID
        # may be replaced as long as the server has no volumes.
        if any((STATE_FOLDER / "vols").glob("*/info")):
            raise HostError(
                f"{STATE_FOLDER} belongs to another cluster: it has volumes, and its UUID is not {own_uuid}"
            )
        files.replace(info_file, f"UUID={own_uuid}\noperating-version={OPERATING_VERSION}\n")
    for host, peer_uuid in settings.servers.items():
        peer_file = STATE_FOLDER / "peers" / peer_uuid
        if host != settings.local_host and (not peer_file.exists() or not peer_file.stat().st_size):
            # State 3: the peer is in the cluster.
            files.replace(peer_file, f"uuid={peer_uuid}\nstate=3\nhostname1={host}\n")
    for peer_file in (STATE_FOLDER / "peers").glob("*"):
        if peer_file.name not in settings.servers.values():
            files.remove(peer_file)
