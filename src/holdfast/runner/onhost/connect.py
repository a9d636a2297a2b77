"""Which ports take a connection, all tried side by side: by a server, or by the operator's own computer."""

import errno
import os
import selectors
import socket
import time
from collections.abc import Sequence
from contextlib import ExitStack

from holdfast.runner.onhost.protocol import Data

OPEN, REFUSED, SILENT = "open", "refused", "silent"
# A lost packet is sent again after a second.
CONNECT_TIMEOUT_S = 2.5
# Each is an open file, and a process has 1024 of them unless somebody allows more.
AT_ONCE = 500
Target = tuple[str, int]


def answer(request: Data) -> Data:
    """Return how each of ``targets``, an address and a port, took the attempt."""
    found = tried([(address, port) for address, port in request["targets"]])
    return {"tried": [[*target, how] for target, how in found.items()]}


def tried(targets: Sequence[Target], wait_s: float = CONNECT_TIMEOUT_S) -> dict[Target, str]:
    """Try to connect to addresses and ports; return for each whether it was open, refused, silent or out of reach."""
    found: dict[Target, str] = {}
    for first in range(0, len(targets), AT_ONCE):
        found |= _tried_at_once(targets[first : first + AT_ONCE], wait_s)
    return found


def _tried_at_once(targets: Sequence[Target], wait_s: float) -> dict[Target, str]:
    found: dict[Target, str] = {}
    with selectors.DefaultSelector() as waiting, ExitStack() as opened:
        for target in targets:
            each = opened.enter_context(socket.socket())
            each.setblocking(False)
            if (code := each.connect_ex(target)) == errno.EINPROGRESS:
                waiting.register(each, selectors.EVENT_WRITE, (each, target))
            else:
                found[target] = _in_words(code)
        end_s = time.monotonic() + wait_s
        # Silent is who has not answered when we look after the end: a busy host may not have let us look before.
        while waiting.get_map() and (ready := waiting.select(max(end_s - time.monotonic(), 0))):
            for key, _ in ready:
                each, target = key.data
                waiting.unregister(each)
                found[target] = _in_words(each.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
        found |= {key.data[1]: SILENT for key in waiting.get_map().values()}
    return found


def _in_words(code: int) -> str:
    if code == 0:
        return OPEN
    return REFUSED if code == errno.ECONNREFUSED else os.strerror(code).lower()
