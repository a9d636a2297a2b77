"""The ways in which work on a cluster fails."""

from holdfast.model.errors import Exit, KnownError


class RunError(KnownError):
    """Something failed on a machine; the message says what, where, why and what to try."""


class GateError(RunError):
    """A member did not become healthy in time."""


class UnreachableError(RunError):
    """Hosts do not answer, so nothing was begun; the message says which and why."""

    exit = Exit.DEGRADED
