"""The two network namespaces of a lab that simulates a hosting provider.

One holds the provider's network. The other, called the *outside*, is where the operator and the customers are.
"""

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from holdfast.testing.lab.plan import LabError, short_hash

# The directory in which `ip netns` keeps named namespaces.
NETNS_DIR = Path("/run/netns")
CURRENT_NETNS = Path("/proc/thread-self/ns/net")
# From linux/sched.h; Python 3.11 has no setns.
CLONE_NEWNET = 0x40000000


def provider_namespace(lab: str) -> str:
    """Return the name of the namespace with the provider's bridges, routes and API.

    The network links of all machines end in this namespace.
    """
    return f"holdfast-provider-{short_hash(lab)}"


def outside_namespace(lab: str) -> str:
    """Return the name of the namespace of the operator and the customers."""
    return f"holdfast-outside-{short_hash(lab)}"


def exists(name: str) -> bool:
    """Return whether a namespace exists."""
    return (NETNS_DIR / name).exists()


def is_current(name: str) -> bool:
    """Return whether this thread is in the namespace."""
    return exists(name) and CURRENT_NETNS.samefile(NETNS_DIR / name)


def network_prefix(name: str) -> tuple[str, ...]:
    """Return the argv prefix that runs a command in a network namespace, and changes nothing else."""
    return ("nsenter", f"--net={NETNS_DIR / name}", "--")


def provider_prefix(lab: str) -> tuple[str, ...]:
    """Return the argv prefix that runs a command in the provider's namespace, with its devices visible in /sys."""
    return ("ip", "netns", "exec", provider_namespace(lab))


def links_prefix(lab: str) -> tuple[str, ...]:
    """Return the argv prefix for commands on the network links of an existing lab.

    It is empty for a plain lab, which simulates no provider and has its links in this computer's own namespace.
    """
    return provider_prefix(lab) if exists(provider_namespace(lab)) else ()


@contextmanager
def enter_namespace(name: str) -> Iterator[None]:
    """Move this thread into a namespace for the block. Raises LabError.

    Sockets, threads and processes created in the block stay in the namespace.
    """
    if not exists(name):
        raise LabError("the lab's network does not exist: run `holdfast lab up`")
    with CURRENT_NETNS.open() as original, (NETNS_DIR / name).open() as target:
        _setns(target.fileno())
        try:
            yield
        finally:
            _setns(original.fileno())


def _setns(descriptor: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(descriptor, CLONE_NEWNET):
        raise LabError(f"cannot enter the lab's network: {os.strerror(ctypes.get_errno())}")
