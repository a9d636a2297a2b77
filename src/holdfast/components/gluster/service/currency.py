"""Check whether this server's brick may be read instead of the mounted folder, which is far slower to walk."""

from collections.abc import Collection
from pathlib import Path

from holdfast.host import peers
from holdfast.host.errors import HostError

from . import scrubbing
from .facts import facts
from .healing import pending_heals
from .volume import brick_hosts, is_serving
from .witness import Witness, WitnessRequest, ask_witness


def require_current() -> None:
    """Return if this server's brick has every change that was acknowledged so far. Raises HostError, OSError."""
    own_host, hosts = facts().own, brick_hosts()
    if own_host not in hosts or not is_serving():
        raise HostError("this server's brick is not in service")
    if pending_heals(Path(facts().copy)) or scrubbing.due_cause() == scrubbing.UNCLEAN:
        raise HostError("this server's brick waits for a heal or a scrub")
    answers, _ = peers.query_peers(hosts - {own_host}, lambda host: ask_witness(host, WitnessRequest(own_host)))
    if hosts != {own_host} and not is_confirmed(answers.values()):
        raise HostError("the other servers do not confirm that this server's brick is current")


def is_confirmed(witnesses: Collection[Witness]) -> bool:
    """Return whether the witnesses confirm that this server's brick is complete.

    A missed change is marked on both other bricks, so one witness in service is enough.
    """
    has_witness = any(witness.brick and witness.is_serving for witness in witnesses)
    return has_witness and not any(witness.pending_heals for witness in witnesses)
