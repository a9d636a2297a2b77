"""Check whether this server's brick is current, so that it can be read instead of the much slower mounted folder."""

from collections.abc import Collection, Sequence

from holdfast.host import commands, peers
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER

from . import scrubbing
from .facts import read_settings, require_known_format
from .healing import index_changed_ns, pending_heals
from .volume import brick_hosts, is_serving
from .witness import WitnessReply, WitnessRequest, ask_witness


def run_while_current(argv: Sequence[str]) -> None:
    """Run a command that reads this server's brick, with this program's standard streams. May raise OSError.

    Raises HostError if the command fails, or unless the brick was current from the command's start to its end.
    """
    index_times = require_current()
    if not all(index_times.values()):
        raise HostError("not every server can tell when its brick was last healed")
    # The caller limits the time.
    commands.output(argv, FOREVER, stdin=None, stdout=None, stderr=None)
    # It is not enough that the brick is current again. It may have missed a change and been healed, and the command
    # may have read a file that was outdated or half healed.
    if require_current() != index_times:
        raise HostError("a brick may have missed a change while this server's brick was read")


def require_current() -> dict[str, int]:
    """Raise HostError unless this server's brick has every change that was acknowledged so far. May raise OSError.

    Returns the `index_changed_ns` of this server and of each other one that answers.
    """
    require_known_format()
    local_host, hosts = read_settings().local_host, brick_hosts()
    if local_host not in hosts or not is_serving():
        raise HostError("this server's brick is not in service")
    if pending_heals(read_settings().brick_path) or scrubbing.due_cause() == scrubbing.UNCLEAN_STOP:
        raise HostError("this server's brick waits for a heal or a scrub")
    replies, _ = peers.query_peers(hosts - {local_host}, lambda host: ask_witness(host, WitnessRequest(local_host)))
    if hosts != {local_host} and not is_confirmed(replies.values()):
        raise HostError("the other servers do not confirm that this server's brick is current")
    index_times = {host: reply.index_changed_ns for host, reply in replies.items()}
    return index_times | {local_host: index_changed_ns(read_settings().brick_path)}


def is_confirmed(replies: Collection[WitnessReply]) -> bool:
    """Return whether the replies of the other servers confirm that this server's brick is complete.

    A change that this brick missed is marked as a pending heal on both other bricks. It is therefore enough that one
    of those two is in service, and that no reply reports a pending heal.
    """
    is_other_brick_serving = any(reply.brick and reply.is_serving for reply in replies)
    return is_other_brick_serving and not any(reply.pending_heals for reply in replies)
