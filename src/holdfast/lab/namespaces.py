"""The network namespaces of a lab that plays a provider: the provider's own, and the outside."""

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from holdfast.lab.plan import LabError, short_hash

# Where `ip netns` keeps them.
NAMED = Path("/run/netns")
OWN = Path("/proc/thread-self/ns/net")
# From linux/sched.h; Python 3.11 has no setns.
CLONE_NEWNET = 0x40000000


def provider(lab: str) -> str:
    """The namespace with the provider's bridges, routes and API. The cables of all machines end there."""
    return f"holdfast-provider-{short_hash(lab)}"


def outside(lab: str) -> str:
    """The namespace of the operator and the customers."""
    return f"holdfast-outside-{short_hash(lab)}"


def exists(name: str) -> bool:
    """Whether there is such a namespace."""
    return (NAMED / name).exists()


def is_current(name: str) -> bool:
    """Whether this thread is in it."""
    return exists(name) and OWN.samefile(NAMED / name)


def on_network(name: str) -> tuple[str, ...]:
    """The words before a command that is to have the network of a namespace, and all else of this computer."""
    return ("nsenter", f"--net={NAMED / name}", "--")


def at_provider(lab: str) -> tuple[str, ...]:
    """The words before a command that works on the provider's devices; it sees them in /sys too."""
    return ("ip", "netns", "exec", provider(lab))


def at_cables(lab: str) -> tuple[str, ...]:
    """The words before a command that works on the cables of a lab as it is now; none for a plain one."""
    return at_provider(lab) if exists(provider(lab)) else ()


@contextmanager
def entered(name: str) -> Iterator[None]:
    """Put this thread into a namespace. Sockets, threads and processes that it makes stay there. Raises LabError."""
    if not exists(name):
        raise LabError("the lab's network is not there: holdfast lab up")
    with OWN.open() as home, (NAMED / name).open() as wanted:
        _enter(wanted.fileno())
        try:
            yield
        finally:
            _enter(home.fileno())


def _enter(descriptor: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(descriptor, CLONE_NEWNET):
        raise LabError(f"cannot enter the lab's network: {os.strerror(ctypes.get_errno())}")
