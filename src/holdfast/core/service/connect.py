"""Test in parallel which ports accept a connection, from a server or from the operator's computer."""

import errno
import os
import selectors
import socket
import time
from collections.abc import Sequence
from contextlib import ExitStack

from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import ConnectRequest

OPEN, REFUSED, SILENT = "open", "refused", "silent"
# Long enough for two retransmissions of a lost SYN, which are sent about a second apart.
CONNECT_TIMEOUT_S = 2.5
# Each socket is an open file, and the default limit for a process is 1024.
BATCH_SIZE = 500
# An address and a port.
Target = tuple[str, int]


def answer(request: ConnectRequest) -> Data:
    """Return the outcome of connecting to each (address, port) in ``targets``."""
    outcomes = try_connections([(address, port) for address, port in request["targets"]])
    return {"outcomes": [[*target, outcome] for target, outcome in outcomes.items()]}


def try_connections(targets: Sequence[Target], wait_s: float = CONNECT_TIMEOUT_S) -> dict[Target, str]:
    """Try to connect to each target; return its outcome: open, refused, silent, or the text of another error."""
    outcomes: dict[Target, str] = {}
    for first in range(0, len(targets), BATCH_SIZE):
        outcomes |= _try_batch(targets[first : first + BATCH_SIZE], wait_s)
    return outcomes


def _try_batch(targets: Sequence[Target], wait_s: float) -> dict[Target, str]:
    outcomes: dict[Target, str] = {}
    with selectors.DefaultSelector() as selector, ExitStack() as stack:
        for target in targets:
            sock = stack.enter_context(socket.socket())
            sock.setblocking(False)
            if (code := sock.connect_ex(target)) == errno.EINPROGRESS:
                selector.register(sock, selectors.EVENT_WRITE, (sock, target))
            else:
                outcomes[target] = _describe_errno(code)
        deadline_s = time.monotonic() + wait_s
        # select is called even after the deadline, because a busy host may have delayed this process.
        while selector.get_map() and (ready := selector.select(max(deadline_s - time.monotonic(), 0))):
            for key, _ in ready:
                sock, target = key.data
                selector.unregister(sock)
                outcomes[target] = _describe_errno(sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
        for key in selector.get_map().values():
            _, target = key.data
            outcomes[target] = SILENT
    return outcomes


def _describe_errno(code: int) -> str:
    if code == 0:
        return OPEN
    return REFUSED if code == errno.ECONNREFUSED else os.strerror(code).lower()
