"""gluster-tool: manage the GlusterFS volume of shared files, and this server's brick (its copy of the files).

gluster-tool prepare                before GlusterFS starts: restore this server's identity, repair its state
gluster-tool reload PID             make the running glusterd reread the list of servers
gluster-tool stop [PID]             when glusterd's unit stops: stop serving files; without PID (glusterd has
                                    exited by itself), do nothing
gluster-tool volume [--is-made]     create the volume and set its options; runs on one server only
gluster-tool copy [--is-made]       create this server's brick; an empty one gets all files from the others
gluster-tool durable                fail if the brick's file system can lose acknowledged writes
gluster-tool expel HOST             take the brick of a host out of the volume
gluster-tool survivor assess|detach assess: report how current the last surviving brick is
                                    detach: separate that brick from the lost ones
gluster-tool reindex                after a brick was added: index all files that another brick lacks, for self-heal
gluster-tool reindex --due          before a brick is added: record that a reindex is due
gluster-tool upkeep UNIT            do any maintenance that is due, such as a scrub or restarting a crashed brick
gluster-tool scrub                  compare all bricks byte for byte, and heal those that differ
gluster-tool relay PORT             connect the client's socket (stdin and stdout) to a server that answers
gluster-tool mount UNIT             mount the volume as soon as enough servers answer
gluster-tool folder UNIT PATH UID [GID]   create the folder of an application
gluster-tool has PATH               succeed if the volume is mounted and contains PATH; fail if the client hangs
gluster-tool fence                  watch the mount, and kill the holders of lock files when a lock is lost
gluster-tool status                 print the volume's status on this host as JSON

With --is-made, a command changes nothing, and succeeds if its work is already done.
"""

import json
import sys

from holdfast.host import files
from holdfast.host.errors import HostError

from . import durability, handles, scrubbing, survivor
from .admission import require_comparison
from .facts import read_settings
from .fencing import fence_lost_locks
from .glusterd import prepare, reload, restart_crashed_brick, stop_cleanly
from .healing import REINDEX_DUE_FILE, reindex
from .relay import relay
from .status import has_free_space, read_status
from .volume import (
    has_brick,
    has_folder,
    is_brick_ready,
    is_volume_ready,
    make_brick,
    make_volume,
    mount,
    mount_and_make_folder,
    remove_brick,
)


def run_maintenance(unit: str) -> None:
    """Run the maintenance that is due for this server's brick. Raises HostError, OSError."""
    restart_crashed_brick(unit)
    require_comparison()
    if REINDEX_DUE_FILE.exists():
        reindex()
    if has_brick() and (cause := scrubbing.next_cause()):
        scrubbing.request(cause)
    # A handle is GlusterFS's internal link to a file (see `handles.py`). Missing ones cannot be created on a full
    # disk, so the search for them waits until there is free space.
    if handles.DUE_MARKER.exists() and has_brick() and has_free_space():
        scrubbing.restore_handles()
        handles.DUE_MARKER.unlink()


def main(*arguments: str) -> None:
    """Run a command. A failure ends the program with its message."""
    try:
        match arguments:
            case ("prepare",):
                prepare()
            case ("reload", pid):
                reload(int(pid))
            case ("stop", _pid):
                stop_cleanly()
            case ("stop",):
                pass
            case ("volume",):
                make_volume()
            case ("volume", "--is-made"):
                sys.exit(not is_volume_ready())
            case ("copy",):
                make_brick()
            case ("copy", "--is-made"):
                sys.exit(not is_brick_ready())
            case ("durable",):
                durability.require_durable(read_settings().brick_path)
            case ("expel", host):
                remove_brick(host)
            case ("survivor", "assess"):
                survivor.assess()
            case ("survivor", "detach"):
                survivor.detach()
            case ("reindex",):
                reindex()
            case ("reindex", "--due"):
                files.replace(REINDEX_DUE_FILE, "")
            case ("upkeep", unit):
                run_maintenance(unit)
            case ("scrub",):
                scrubbing.exit_on_stall()
                scrubbing.scrub()
            case ("relay", port):
                relay(int(port))
            case ("mount", unit):
                mount(unit)
            case ("folder", unit, path, *owner):
                mount_and_make_folder(unit, path, *map(int, owner))
            case ("has", path):
                sys.exit(not has_folder(path))
            case ("fence",):
                fence_lost_locks()
            case ("status",):
                print(json.dumps(read_status()))
            case _:
                sys.exit(__doc__)
    except (HostError, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
