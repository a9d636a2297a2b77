"""Errors raised by operations on a cluster."""

from holdfast.model.errors import Exit, KnownError


class RunError(KnownError):
    """Something failed on a machine; the message says what, where, why and what to try."""


class GateError(RunError):
    """A member did not become healthy in time."""


class UnreachableError(RunError):
    """Hosts are unreachable, so nothing was started; the message names them and the reasons."""

    exit = Exit.DEGRADED
