"""One request at a time changes a server.

The lock of a killed command ends at once, but its request goes on until it next has something to say. Beside it, the
next command would run the same step or installation again, and each would overwrite the other's ledger.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from holdfast.host.locks import Busy, locked
from holdfast.runner.onhost.protocol import say

LOCK = Path("/run/holdfast-act.lock")
# As long as an installation may take.
TIMEOUT_S = 1200.0


@contextmanager
def in_turn() -> Iterator[None]:
    """Wait for an earlier request to end, and make later ones wait. Raises Busy."""
    with ExitStack() as stack:
        try:
            stack.enter_context(locked(LOCK, timeout_s=0))
        except Busy:
            say(event="note", text=f"waiting up to {TIMEOUT_S:.0f} s for the last step of an interrupted run")
            stack.enter_context(locked(LOCK, TIMEOUT_S))
            # This ends a request whose own operator has gone meanwhile.
            say(event="note", text="that step has ended")
        yield
