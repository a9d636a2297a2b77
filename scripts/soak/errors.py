"""The errors of a soak test."""

from holdfast.common.errors import Exit, KnownError


class SoakError(KnownError):
    """A command failed, or the cluster did not recover by itself."""


class UnsafeError(SoakError):
    """Acknowledged data was lost, or two members were leaders at the same time."""

    exit = Exit.UNSAFE
