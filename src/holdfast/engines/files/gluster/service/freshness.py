"""Check whether this server's brick is current, so that it can be read instead of the much slower mounted folder."""

from collections.abc import Collection

from holdfast.host import peers
from holdfast.host.errors import HostError

from . import scrubbing
from .facts import read_settings
from .healing import pending_heals
from .volume import brick_hosts, is_serving
from .witness import WitnessReply, WitnessRequest, ask_witness


def require_current() -> None:
    """Raise HostError unless this server's brick has every change that was acknowledged so far. May raise OSError."""
    local_host, hosts = read_settings().local_host, brick_hosts()
    if local_host not in hosts or not is_serving():
        raise HostError("this server's brick is not in service")
    if pending_heals(read_settings().brick_path) or scrubbing.due_cause() == scrubbing.UNCLEAN_STOP:
        raise HostError("this server's brick waits for a heal or a scrub")
    replies, _ = peers.query_peers(hosts - {local_host}, lambda host: ask_witness(host, WitnessRequest(local_host)))
    if hosts != {local_host} and not is_confirmed(replies.values()):
        raise HostError("the other servers do not confirm that this server's brick is current")


def is_confirmed(replies: Collection[WitnessReply]) -> bool:
    """Return whether the replies of the other servers confirm that this server's brick is complete.

    A change that this brick missed is marked as a pending heal on both other bricks. It is therefore enough that one
    of those two is in service, and that no reply reports a pending heal.
    """
    is_other_brick_serving = any(reply.brick and reply.is_serving for reply in replies)
    return is_other_brick_serving and not any(reply.pending_heals for reply in replies)
