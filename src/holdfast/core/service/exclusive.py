"""Allow only one request at a time to change a server.

A killed `holdfast` command loses the cluster lock at once, but its request keeps running on the server until the
request tries to send an event. Without the lock in this module, the next command would run the same step in parallel,
and the two requests would overwrite each other's changes to the ledger (the server's record of what Holdfast has
installed).
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from holdfast.core.service.protocol import emit_event
from holdfast.host.locks import LockBusyError, hold_lock

LOCK = Path("/run/holdfast-act.lock")
# How long to wait for an earlier request. This is the longest time that an installation of packages may take.
TIMEOUT_S = 1200.0


@contextmanager
def exclusive_change() -> Iterator[None]:
    """Wait for an earlier request to end, and make later ones wait. Raises LockBusyError."""
    with ExitStack() as stack:
        try:
            stack.enter_context(hold_lock(LOCK, timeout_s=0))
        except LockBusyError:
            emit_event(event="note", text=f"waiting up to {TIMEOUT_S:.0f} s for the last step of an interrupted run")
            stack.enter_context(hold_lock(LOCK, TIMEOUT_S))
            # If the operator has disconnected during the wait, sending this event fails and ends the request.
            emit_event(event="note", text="that step has ended")
        yield
