"""Errors raised by operations on a cluster."""

from holdfast.common.errors import Exit, KnownError


class RunError(KnownError):
    """Something failed on a machine; the message names the host, the cause and a remedy."""


class GateError(RunError):
    """A member did not become healthy in time."""


class RejectedError(RunError):
    """A changed member is healthy, but serves worse than before. It must stay drained."""


class UnreachableError(RunError):
    """Hosts are unreachable, so nothing was started; the message names them and the reasons."""

    exit = Exit.DEGRADED


class LockedError(KnownError):
    """Somebody else is changing the cluster; the message says who, from where and since when."""

    exit = Exit.LOCKED
