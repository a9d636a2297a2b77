"""Whether this server's brick may be read in the place of the mounted folder, which is far slower to walk."""

from collections.abc import Collection
from pathlib import Path

from holdfast.host import peers
from holdfast.host.errors import Failed

from . import scrubbing
from .facts import facts
from .healing import pending_heals
from .volume import brick_hosts, is_serving
from .witness import Request, Witness, ask


def require_current() -> None:
    """Return if this server's brick has every change that was acknowledged so far. Raises Failed, OSError."""
    own, hosts = facts().own, brick_hosts()
    if own not in hosts or not is_serving():
        raise Failed("this server's brick is not in service")
    if pending_heals(Path(facts().copy)) or scrubbing.due_cause() == scrubbing.UNCLEAN:
        raise Failed("this server's brick waits for a heal or a scrub")
    answers, _ = peers.ask_all(hosts - {own}, lambda host: ask(host, Request(own)))
    if hosts != {own} and not is_confirmed(answers.values()):
        raise Failed("the other servers do not confirm that this server's brick is current")


def is_confirmed(witnesses: Collection[Witness]) -> bool:
    """Tell whether the answers show that the asker's brick lacks nothing.

    A change that it has missed is marked on both other bricks, so one of them in service is enough.
    """
    has_witness = any(witness.brick and witness.is_serving for witness in witnesses)
    return has_witness and not any(witness.pending_heals for witness in witnesses)
