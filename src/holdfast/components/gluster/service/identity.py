"""Which server this is. All of them know each other from the start, so nobody has to introduce them.

A new machine in the place of a dead one has the number of that, and gets the volume from the others by itself.
"""

from holdfast.host import files
from holdfast.host.errors import Failed

from .facts import STATE, facts

# That of version 11, the first one here.
VERSION = 110000


def identify() -> None:
    """Write down who this server and the others are, unless the engine knows it. Raises Failed."""
    known = facts()
    info, number = STATE / "glusterd.info", known.servers[known.own]
    if not info.exists() or f"UUID={number}\n" not in info.read_text():
        # The package starts it once, and then it takes any number.
        if any((STATE / "vols").glob("*/info")):
            raise Failed(f"{STATE} belongs to another cluster: it has volumes, and another number than {number}")
        files.replace(info, f"UUID={number}\noperating-version={VERSION}\n")
    for host, other in known.servers.items():
        peer = STATE / "peers" / other
        if host != known.own and (not peer.exists() or not peer.stat().st_size):
            # 3: it belongs to us.
            files.replace(peer, f"uuid={other}\nstate=3\nhostname1={host}\n")
    for peer in (STATE / "peers").glob("*"):
        if peer.name not in known.servers.values():
            files.remove(peer)
